"""Compare recorded traces with the tables and the safety properties."""
