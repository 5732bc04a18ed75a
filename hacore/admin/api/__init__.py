"""The Python API: everything that operators can do with a cluster."""
