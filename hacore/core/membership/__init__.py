"""The steps that change which machines hold the store: a join, a takeover, ``cluster recover`` and ``cluster restore``.

They are generators of requests, like the daemons. So the same code runs on a machine and in the simulator, which can
crash the process or the machine after each request.
"""
