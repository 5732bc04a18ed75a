"""Drivers: the stores, service types, fence devices and watchdogs that answer the daemons' requests."""
