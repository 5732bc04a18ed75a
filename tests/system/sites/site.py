"""A site: machines with the package, the services of one cluster file, and their clients."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import threading
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import ClassVar

from hacore.node.watchdogs.watchdog_info import LOG_PATH
from tests.support.cluster_operator import Operator
from tests.support.doc_commands import read_steps
from tests.support.machine import Machine
from tests.support.processes import run_in_background
from tests.support.repository import ROOT
from tests.support.waiting import wait_for
from tests.support.watchdog_machine import format_passed_test
from tests.support.web_hook import collect_posts
from tests.system.deploy.machines import THREE, DeployedCluster
from tests.system.sites.clients import Client
from tests.system.sites.manager import HacoreManager, Manager
from tests.system.sites.power import Power

EXAMPLES = ROOT / "docs/examples/sites"
ACTIVE = "alpha"
"""The node that has all services when an event begins."""

HANG_COMMAND = "sleep 86398"

REPEAT_LIMIT_S = 600.0
HOOK_PORT = 8099
ENABLE_NOTIFICATIONS = f"umask 077; echo json://10.0.0.254:{HOOK_PORT}/ > /etc/hacore/notify.urls"


@dataclass(frozen=True)
class Part:
    """Something of a service that only one machine may have, such as an address, a mount or a process."""

    name: str
    service: str
    is_on: Callable[[Machine], bool]
    """Asks the kernel, not hacore. It is called several times a second, also for a machine that is off."""


@dataclass(frozen=True)
class Change:
    """A script that changes a machine, and one that an operator runs to undo that."""

    script: str
    undo: str = ":"


def hang_unit(unit: str) -> Change:
    """Return the change after which the start of a service unit does not return."""
    directory = f"/etc/systemd/system/{unit}.service.d"
    drop_in = rf"[Service]\nExecStartPre={HANG_COMMAND}\n"
    return Change(
        f"mkdir -p {directory}; printf '{drop_in}' > {directory}/hang.conf; systemctl daemon-reload",
        f"rm {directory}/hang.conf; systemctl daemon-reload; pkill -KILL -xf '{HANG_COMMAND}' || true",
    )


class Site(ABC):
    """What the events need to know of a site. :meth:`set_up` builds it, and ``cleanup`` removes it."""

    guide: ClassVar[str]
    """The page, below docs/, whose numbered sections set the site up."""
    skipped_steps: ClassVar[Sequence[str]] = ()
    """Words in the headings of those that the site leaves out."""
    nodes: ClassVar[Sequence[str]] = THREE
    watchdog_identity: ClassVar[str] = "FUSE watchdog"
    services: ClassVar[Sequence[str]]
    """Those that an operator moves, the most important one first. Others follow them by a rule."""

    crash: ClassVar[Change]
    """Kills the servers."""
    hang_start: ClassVar[Change]
    """Makes the next start of the servers wait for ever."""
    hang_server: ClassVar[Change]
    """Makes the servers stop serving, while their processes live on."""
    enable_and_restart: ClassVar[Change]
    """What a configuration tool does to the units of the site."""

    cluster: DeployedCluster
    manager: Manager
    clients: Sequence[Client]
    parts: Sequence[Part]

    def __init__(self, path: Path, cleanup: ExitStack, package: Path) -> None:
        self.path = path
        self.cleanup = cleanup
        self.package = package
        self.power: dict[str, Power] = {}
        self.troubled = Counter[str]()
        """By node: how many faults of a sequence it has at present."""
        self._posts: list[bytes] = []

    # ------------------------------------------------------------------------------------------- what sites differ in

    @abstractmethod
    def create_machines(self) -> DeployedCluster:
        """Return the machines, without hacore."""

    @abstractmethod
    def form_cluster(self) -> None:
        """Install hacore, and make a cluster of the machines, with default settings."""

    @abstractmethod
    def create_clients(self) -> Sequence[Client]: ...

    @abstractmethod
    def list_parts(self) -> Sequence[Part]: ...

    @abstractmethod
    def lose_disks(self, node: str) -> AbstractContextManager[object]:
        """Take the shared disks away from a machine until the context ends, also across a boot."""

    def cripple(self, standby: str) -> AbstractContextManager[object]:
        """Make a node unable to run the services until the context ends."""
        return self.lose_disks(standby)

    def cut_power(self, name: str) -> None:
        """End a machine at once. It must not answer or write afterwards."""
        self.cluster.power_off(name)

    def adapt_guide(self) -> Mapping[str, str]:
        """Return the words of the guide that cannot be typed here, and their replacements."""
        return {}

    def list_repeated_jobs(self) -> list[str]:
        """Return the scheduled jobs that have run twice for one due time since the last call."""
        return []

    # ------------------------------------------------------------------------------------------------------ set-up

    def set_up(self) -> None:
        """Follow the guides, from empty machines to running services."""
        self.cluster = self.create_machines()
        self.power = {name: Power(machine, partial(self.cut_power, name)) for name, machine in self.machines.items()}
        self.parts = self.list_parts()
        self.cleanup.callback(lambda: print(self.cluster.describe()))
        self._posts = self.cleanup.enter_context(collect_posts(self.cluster.net.outside, HOOK_PORT))
        self.manager = self.set_up_manager()
        self.copy_examples()
        places = {"on each machine": self.nodes, "on each node": self.nodes, "on alpha only": ["alpha"]}
        for place, script in read_steps(self.guide, self.adapt_guide(), self.skipped_steps):
            if place != "on a client":
                self.run_on(places[place], script)
        self.clients = self.create_clients()
        stopped = threading.Event()
        firmwares = [partial(power.run_firmware, stopped) for power in self.power.values()]
        self.cleanup.enter_context(run_in_background(stopped, *firmwares))

    def set_up_manager(self) -> Manager:
        """Form the cluster, and return its manager, which has no services yet."""
        for node in self.nodes:
            self._record_watchdog_test(node)
        self.form_cluster()
        self.run_on(self.nodes, ENABLE_NOTIFICATIONS)
        return HacoreManager(self.operator, self.services)

    def _record_watchdog_test(self, node: str) -> None:
        """Leave the result of the test with a reset, which the guides ask for before a machine runs services."""
        self.machines[node].run_ok(f"install -d -m 700 /{LOG_PATH.parent}")
        self.machines[node].write(f"/{LOG_PATH}", format_passed_test(self.watchdog_identity))

    def copy_examples(self) -> None:
        """Put the examples into the machines' current directory."""
        for example in EXAMPLES.glob("*.*"):
            self.copy_with_own_addresses(example, example.name)

    def copy_with_own_addresses(self, source: Path, name: str) -> None:
        target = Path(shutil.copy(source, self.cluster.checkout / name))
        target.write_text(source.read_text().replace("10.0.0.", f"{self.cluster.net.subnet}."))

    # --------------------------------------------------------------------------------------------------- operation

    @property
    def machines(self) -> Mapping[str, Machine]:
        return self.cluster.machines

    @property
    def operator(self) -> Operator:
        return Operator(lambda arguments: self.try_on(self.find_desk(), shlex.join(["hacore", *arguments])))

    def find_desk(self) -> str:
        """Return the node on which the operator works: the last one that is up and has no known fault, if possible."""
        return min(reversed(self.nodes), key=lambda node: (not self.machines[node].is_on(), self.troubled[node]))

    def try_on(self, node: str, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script on a machine that may be down. It then fails as ssh would."""
        try:
            return self.machines[node].run(script)
        except (OSError, IndexError) as problem:
            return subprocess.CompletedProcess(script, 255, "", repr(problem))

    def repeat(self, attempt: Callable[[], bool]) -> None:
        """Repeat an attempt until it succeeds. A lasting fault may keep its machine down for minutes."""
        wait_for("the end of a fault", attempt, REPEAT_LIMIT_S, interval_s=2)

    def address(self, number: int) -> str:
        """Return the address that is 10.0.0.NUMBER in the guide."""
        return f"{self.cluster.net.subnet}.{number}"

    def address_part(self, service: str, number: int) -> Part:
        address = self.address(number)
        return Part(f"address 10.0.0.{number}", service, lambda machine: machine.has_address(address))

    def run_on(self, names: Iterable[str], script: str) -> None:
        """Run a script on several machines at once, as a configuration tool does. It must succeed on each."""
        with ThreadPoolExecutor() as pool:
            for task in [pool.submit(self.cluster.run_ok, name, script) for name in names]:
                task.result()

    def find_holders(self, part: Part) -> list[str]:
        """Return the nodes that have the part."""
        return [node for node in self.nodes if part.is_on(self.machines[node])]

    def list_notifications(self) -> list[str]:
        """Return the titles of all notifications that have arrived."""
        return [json.loads(post)["title"] for post in self._posts]
