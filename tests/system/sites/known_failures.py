"""The cells that fail today. Once such a cell passes, `make sites` fails until its entry is removed."""

from tests.system.sites.results import Failure, KnownFailure

KNOWN_FAILURES: dict[str, KnownFailure] = {
    "nfs-reboot": KnownFailure(
        "the default shutdown policy keeps the group on a node that reboots, which can take longer than the watch",
        always={Failure.INTERRUPTED},
        sometimes={Failure.NEEDED_PERSON},
    ),
    "nfs-bad_standby": KnownFailure(
        "nothing checks that a standby sees the volume group; the way back to alpha can take longer than the watch",
        always={Failure.FALSE_STATUS},
        sometimes={Failure.NEEDED_PERSON},
    ),
    "nfs-lost_disk": KnownFailure(
        "the monitors of the volume group and the mount do no I/O, and the server still accepts connections",
        always={Failure.NEEDED_PERSON, Failure.NOT_NOTIFIED, Failure.FALSE_STATUS},
    ),
    "nfs-hung_start": KnownFailure(
        "hacore waits an hour for the start of a unit, and systemd has no limit for one of the type oneshot",
        always={Failure.NEEDED_PERSON},
    ),
    "nfs-enable_restart": KnownFailure(
        "nothing keeps systemd from starting the server on the standby; hacore stops that copy only afterwards",
        always={Failure.RAN_TWICE},
    ),
}
