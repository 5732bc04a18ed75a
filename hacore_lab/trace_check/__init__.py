"""Compare recorded traces with the tables, the safety properties and the specification."""
