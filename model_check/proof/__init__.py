"""Proofs with Z3, for any number of nodes and services."""
