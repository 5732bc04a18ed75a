"""Facts, states and random guards for tests of tables."""

from hacore.core.protocol.table import Fact, FactSource, State
from tests.support.random_guards import make_guards

A, B, C = (Fact(name, FactSource.LOCAL, f"{name} is the case.") for name in "ABC")
OFF, ON, GONE = State("off", "Off."), State("on", "On."), State("gone", "Gone.", final=True)
guards = make_guards([A, B, C], max_leaves=12)
