"""Results of checks, and their formats."""
