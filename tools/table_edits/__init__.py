"""Let the simulator judge the checker: `hacore protocol check` must pass no edit that does harm in a simulation."""
