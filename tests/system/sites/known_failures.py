"""The cells that fail today. Once such a cell passes, `make sites` fails until its entry is removed."""

from tests.system.sites.results import Failure, KnownFailure

PERSON = Failure.NEEDED_PERSON

KNOWN_FAILURES = {
    "nfs-bad_standby": KnownFailure("the way back to alpha can take longer than the watch", sometimes={PERSON}),
}
