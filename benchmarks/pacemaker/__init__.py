"""The comparison with Pacemaker: ``python -m benchmarks.pacemaker --help``."""
