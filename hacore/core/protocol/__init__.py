"""The protocol: its tables, and the locks, durations and requests that the rows refer to."""
