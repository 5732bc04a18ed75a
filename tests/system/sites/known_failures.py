"""The cells that fail today. Once such a cell passes, `make sites` fails until its entry is removed."""

from tests.system.sites.results import Failure, KnownFailure

PERSON = Failure.NEEDED_PERSON

WAITS_FOR_START = KnownFailure("a start may take many minutes, and no other node is tried meanwhile", {PERSON})

KNOWN_FAILURES = {
    "postgresql-hung_start": WAITS_FOR_START,
    "pair-hung_start": WAITS_FOR_START,
    "containers-hung_start": WAITS_FOR_START,
    "nfs-bad_standby": KnownFailure("the way back to alpha can take longer than the watch", sometimes={PERSON}),
    "nfs-hung_start": WAITS_FOR_START,
}
