"""The runtime of a node: its processes answer the requests of the core with stores, watchdogs and fence agents."""
