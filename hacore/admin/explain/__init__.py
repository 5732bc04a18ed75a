"""Sentences about the cluster's state: what is wrong now, what has happened, and why."""
