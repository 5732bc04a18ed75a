"""Fault injection for the event-driven simulator: at random from a seed, or targeted at a row of a table."""
