"""Traces: their format, and how they are written, kept, read and merged."""
