"""Supervise the services of a node, between the worker's table and the drivers.

:mod:`.parts` runs the part table, which orders the monitors, starts and stops of a service's parts. :mod:`.jobs`
answers the requests of a worker from the states of these parts. A node runs both with real drivers, and the
simulator with simulated ones.
"""
