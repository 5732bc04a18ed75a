"""What only serves to try and test hacore: simulator, local cluster, trace checks, diagrams. No node loads it."""
