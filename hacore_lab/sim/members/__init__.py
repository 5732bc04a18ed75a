"""Machines that hold the store themselves: the real steps of :mod:`hacore.core.membership` over fakes."""
