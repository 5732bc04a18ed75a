"""Observations of a machine, and the verdicts that follow from them. Nodes and the simulator run the same functions."""
