"""Checks with TLC: generated modules, and the specification in spec/."""
