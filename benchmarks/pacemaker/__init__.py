"""The benchmark beside Pacemaker: ``python -m benchmarks.pacemaker --help``."""
