"""A baseboard management controller: a real IPMI responder (pyghmi) that controls the power of a test's node."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from importlib import import_module
from typing import Any

from tests.support.clusters.nodes import HacoreNodes
from tests.support.needs import needs

USER, PASSWORD = "admin", "correct horse"
needs_ipmi = needs("fence_ipmilan", "ipmitool", python="pyghmi")


@dataclass
class PowerSwitch:
    """The power switch of a node, and the commands that it has received."""

    turn_off: Callable[[], object]
    is_on: Callable[[], bool]
    turn_on: Callable[[], object] | None = None
    """Without it, the controller refuses a power-on."""
    port: int = 0
    commands: list[str] = field(default_factory=list)
    queries: int = 0
    """How many times the power state was read."""

    @property
    def parameters(self) -> dict[str, str]:
        """The parameters for fence_ipmilan. Without the cipher every call takes 14 s."""
        return {
            "ip": "127.0.0.1",
            "ipport": str(self.port),
            "username": USER,
            "password": PASSWORD,
            "lanplus": "1",
            "cipher": "3",
        }


def point_guide_to_bmcs(script: str, address: str, switches: Iterable[PowerSwitch]) -> str:
    """Replace the BMCs of docs/two-machines.md by these."""
    for number, switch in enumerate(switches, 1):
        script = script.replace(f'"10.0.9.{number}"', f'"{address}", ipport = "{switch.port}"')
    return script.replace("change-me", PASSWORD)


@contextmanager
def attach_bmcs(cluster: HacoreNodes, address: str = "127.0.0.1") -> Iterator[dict[str, PowerSwitch]]:
    """Run a controller for each node of a cluster at this address, and configure them as fencing devices."""
    secret = cluster.directory / "ipmi-password"
    secret.write_text(f"{PASSWORD}\n")

    def is_on(node: str) -> bool:
        return bool(cluster.host_status()[node]["power"] == "on")

    switches = {
        node: PowerSwitch(partial(cluster.set_power, node, "off"), partial(is_on, node)) for node in cluster.nodes
    }
    with serve_bmcs(*switches.values()):
        for node, switch in switches.items():
            parameters = {**switch.parameters, "ip": address}
            del parameters["password"]
            cluster.operator.add_device(node, "fence_ipmilan", secret={"password": secret}, **parameters)
        yield switches


@contextmanager
def serve_bmcs(*switches: PowerSwitch) -> Iterator[None]:
    """Run a controller for each switch, each on a free port."""
    responder: Any = import_module("pyghmi.ipmi.bmc")
    session: Any = import_module("pyghmi.ipmi.private.session")

    class Controller(responder.Bmc):  # type: ignore[misc] # pyghmi has no types
        def __init__(self, switch: PowerSwitch) -> None:
            super().__init__({USER: PASSWORD}, port=0)
            self.switch = switch
            self.port = switch.port = self.serversocket.getsockname()[1]

        def get_power_state(self) -> str:
            state = "on" if self.switch.is_on() else "off"
            self.switch.queries += 1
            return state

        def power_off(self) -> None:
            self.switch.commands.append("off")
            self.switch.turn_off()

        def power_on(self) -> None:
            if self.switch.turn_on is None:
                raise NotImplementedError  # pyghmi answers with an error
            self.switch.commands.append("on")
            self.switch.turn_on()

    made: list[Any] = [Controller(switch) for switch in switches]
    over = threading.Event()

    def serve() -> None:
        while not over.is_set():
            session.Session.wait_for_rsp(0.1)

    thread = threading.Thread(target=serve, daemon=True)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join(10)  # the sockets stay: pyghmi uses the first one for as long as the process lives
        made.clear()
