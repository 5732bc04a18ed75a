"""What is wrong, or in progress: the type for that, and its codes. Nodes and commands make findings."""
