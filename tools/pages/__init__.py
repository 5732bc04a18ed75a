"""Generators of documentation pages. `make docs` runs them."""
