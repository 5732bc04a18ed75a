"""Probe, start, stop and kill services, and search for second copies, without any input or output of its own.

Drivers observe and act (:mod:`.driver`), and :mod:`hacore.core.evidence` judges what they have observed. This package
puts the steps in order. A node runs it with real drivers, and the simulator with simulated ones (:mod:`.host`).
"""
