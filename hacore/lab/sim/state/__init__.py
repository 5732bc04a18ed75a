"""The parts of a simulated cluster's state: time, store, nodes, processes, services and events."""
