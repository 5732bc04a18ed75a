"""Checks with TLC: generated modules, the specification in spec/, and traces."""
