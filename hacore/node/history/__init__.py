"""Records what the daemons decide and what operators change, for `hacore history` and `hacore why`."""
