"""A machine with systemd, on which a test operates one service of type ``unit``."""

from typing import Any

from tests.support.service_handle import ServiceHandle
from tests.support.systemd_machine import UNITS, SystemdMachine

SLEEP = "ExecStart=/bin/sleep 1000"
ONESHOT = "Type=oneshot\nRemainAfterExit=yes"
INIT_SCRIPT = "Type=forking\nRemainAfterExit=yes\nGuessMainPID=no\nKillMode=process"


class UnitMachine(SystemdMachine):
    """The methods without an id concern the service ``sid``, which has no settings."""

    sid = "unit:it"

    def call(self, method: str, *arguments: object) -> Any:
        return self.open(self.sid)(method, *arguments)

    def start_service(self) -> None:
        self.call("start")

    def start_unit(self, settings: str = SLEEP, more: str = "") -> ServiceHandle:
        """Write it.service, and start it with hacore."""
        self.write_unit("it.service", settings, more)
        return self.open(self.sid).start()

    def stop_service(self, timeout_s: float | None = None) -> None:
        """Stop the service, and assert that a probe agrees."""
        self.open(self.sid).stop(timeout_s)

    def is_running(self) -> bool:
        return bool(self.call("probe"))

    def has_process(self, command: str) -> bool:
        return self.run("pgrep", "-xf", command, check=False).returncode == 0

    def wait_until(self, condition: str) -> None:
        self.run_shell(f"until {condition}; do sleep 0.02; done")

    def wait_for_state(self, unit: str, state: str) -> None:
        self.wait_until(f"systemctl is-active {unit} | grep -qx {state}")

    def remove_units(self) -> None:
        """End and remove the units of a test, whose names begin with ``it``."""
        stop = "pkill -KILL -x sleep; systemctl stop 'it*' 'hacore-hold-*'; systemctl reset-failed"
        self.run_shell(f"{stop}; rm -rf {UNITS}/it* /run/hacore")
