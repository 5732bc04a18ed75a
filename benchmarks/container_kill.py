"""Measure the kill of a container that ignores SIGTERM: by the type ``container``, and by a unit that calls Compose.

Two machines of ``make test-engines`` take turns, with the same Compose file. The unit runs on an older commit. The exit
code is 1 if a container survives. Run it as root from the repository: ``python -m benchmarks.container_kill``.
"""

from __future__ import annotations

import argparse
import tempfile
from contextlib import closing
from pathlib import Path
from statistics import median

from benchmarks.failover import export_build
from tests.system.engines.lab import EngineMachine

SCRIPT = """python3 -P - <<'END'
import pathlib, time
try:
    from hacore_lab.testing import ServiceCalls
    create_driver = lambda _, home, node: ServiceCalls(home, node)
except ImportError:
    from hacore.devices.resources import resource_for as create_driver
driver, service = create_driver({sid!r}, pathlib.Path("/run/driver"), "a"), ({sid!r}, {config!r})
driver.start(*service)
time.sleep(3)
assert driver.probe(*service)
began_s = time.monotonic()
driver.kill(*service)
print(time.monotonic() - began_s)
time.sleep(3)  # the engine's cleanup must not slow down the other machine
END"""


def measure_kill_s(machine: EngineMachine, sid: str, config: dict[str, str]) -> float:
    """Start the service, and return how long the driver's kill takes."""
    machine.write_project("app")
    machine.run_ok("sed -i 's/work app/& slow/; s/, network_mode: none//' /srv/app/*.yml; systemctl daemon-reload")
    kill_s = float(machine.run_ok(SCRIPT.format(sid=sid, config=config)))
    if machine.is_running("app"):
        raise SystemExit(f"{sid} has survived its kill")
    return kill_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--old", default="86c897d", help="the commit that runs the unit")
    parser.add_argument("--repeats", type=int, default=5)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as build, tempfile.TemporaryDirectory() as path:
        export_build(options.old, Path(build), "packaging")
        with (
            closing(EngineMachine("old", Path(path, "old"), build=Path(build))) as old,
            closing(EngineMachine("new", Path(path, "new"))) as new,
        ):
            config = {"compose": "/srv/app/docker-compose.yml"}
            runs = [
                (measure_kill_s(old, "unit:app", {}), measure_kill_s(new, "container:app", config))
                for _ in range(options.repeats)
            ]
    old_s, new_s = zip(*runs, strict=True)
    for name, times_s in ((f"unit on {options.old}", old_s), ("container", new_s)):
        print(f"{name}: median {median(times_s):.3f} s, from {min(times_s):.3f} to {max(times_s):.3f} s")
    print(f"{median(old_s) / median(new_s):.0f} times faster")


if __name__ == "__main__":
    main()
