"""The cells that fail today. Once such a cell passes, `make sites` fails until its entry is removed."""

from tests.system.sites.results import KnownFailure

KNOWN_FAILURES: dict[str, KnownFailure] = {}
