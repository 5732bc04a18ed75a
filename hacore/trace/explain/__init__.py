"""Explain recorded traces in sentences."""
