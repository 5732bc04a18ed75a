"""Translates the configuration of another HA manager into a cluster file. It needs no cluster, and changes nothing."""
