"""The master's decisions: pure functions over documents, without clock or I/O."""
