"""The cells that fail today. Once such a cell passes, `make sites` fails until its entry is removed."""

from tests.system.sites.results import Failure, KnownFailure

PERSON = Failure.NEEDED_PERSON

WAITS_FOR_REBOOT = KnownFailure(
    "the default shutdown policy keeps services on a node that reboots", {Failure.INTERRUPTED}
)
CANNOT_UNMOUNT = KnownFailure("the agent Filesystem does not unmount a disk whose device is gone", {PERSON})
WAITS_FOR_START = KnownFailure("a start may take many minutes, and no other node is tried meanwhile", {PERSON})

KNOWN_FAILURES = {
    "postgresql-reboot": WAITS_FOR_REBOOT,
    "postgresql-lost_disk": CANNOT_UNMOUNT,
    "postgresql-hung_start": WAITS_FOR_START,
    "pair-reboot": WAITS_FOR_REBOOT,
    "pair-cut_cable": KnownFailure("hacore does not switch on a machine that it has switched off", {PERSON}),
    "pair-lost_disk": CANNOT_UNMOUNT,
    "pair-hung_start": WAITS_FOR_START,
    "containers-reboot": WAITS_FOR_REBOOT,
    "containers-lost_disk": KnownFailure(
        "the monitor of the agent Filesystem errs once the device is gone, so the groups are left alone", {PERSON}
    ),
    "containers-hung_start": WAITS_FOR_START,
    "haproxy-reboot": WAITS_FOR_REBOOT,
    "nfs-reboot": KnownFailure(
        "the default shutdown policy keeps the group on a node that reboots, which can take longer than the watch",
        always={Failure.INTERRUPTED},
        sometimes={PERSON},
    ),
    "nfs-bad_standby": KnownFailure("the way back to alpha can take longer than the watch", sometimes={PERSON}),
    "nfs-lost_disk": KnownFailure(
        "the monitors of the volume group and the mount do no I/O, and the server still accepts connections",
        {PERSON, Failure.NOT_NOTIFIED, Failure.FALSE_STATUS},
    ),
    "nfs-hung_start": WAITS_FOR_START,
}
