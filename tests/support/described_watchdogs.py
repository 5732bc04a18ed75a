"""A directory whose sysfs describes watchdogs, which cannot be opened."""

from pathlib import Path

from hacore.node.watchdogs.watchdog_info import SOFTDOG_IDENTITY

HARDWARE, SOFTDOG = "i6300ESB timer", SOFTDOG_IDENTITY


def make_watchdogs(root: Path, identities: list[str]) -> Path:
    """Return a root whose sysfs describes these watchdogs. The first is open."""
    (root / "dev").mkdir(parents=True)
    for number, identity in enumerate(identities):
        (root / f"dev/watchdog{number}").touch()
        sysfs = root / f"sys/class/watchdog/watchdog{number}"
        sysfs.mkdir(parents=True)
        for name, text in {"identity": identity, "nowayout": "0", "state": "inactive" if number else "active"}.items():
            (sysfs / name).write_text(text)
    return root
