"""Checks of safety properties and invariants, after every simulated event that could break one."""
