"""Monitor, start, stop and kill the parts of services, and search for second copies, without any input or output.

Drivers observe and act (:mod:`.driver`), and :mod:`hacore.core.evidence` judges what they have observed. A node runs
this package with real drivers, and the simulator with simulated ones (:mod:`.host`).
"""
