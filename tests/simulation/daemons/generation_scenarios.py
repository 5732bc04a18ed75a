"""Machines whose stores have different generations, and the scenarios that several tests run on them."""

from typing import Any

from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.generation import OUTDATED_FILE
from hacore.core.membership.etcd_member import OUTDATED_DIRECTORY
from hacore.core.membership.generation_guards import RECORD_TIMEOUT_S
from hacore.core.protocol.job_requests import Facility
from hacore_lab.sim.faults.local_faults import DEFAULT_TIMING
from hacore_lab.sim.members.machine_simulator import MachineSimulator, OperatorCommand
from tests.simulation.daemons.simulated_machines import SERVICES, TIMING, Machines, Pair


class Room(Machines):
    """Each machine stays off until the test boots it."""

    def __init__(self, seed: int = 1, **options: Any) -> None:
        sim = MachineSimulator(seed, timing=DEFAULT_TIMING, **options)
        sim.max_off_time_s = 0.0
        super().__init__(sim, SERVICES, DEFAULT_TIMING.settings(), 60)

    def finish(self, command: OperatorCommand) -> str:
        """Wait for the end of the command, and return its error."""
        self.wait_until(200, lambda: not command.process.alive)
        return command.error

    def recover(self, name: str) -> None:
        assert not self.finish(self.sim.recover(name))
        self.wait_for_services(name)

    def join(self, name: str, via: str, **options: bool) -> None:
        assert not self.finish(self.sim.join(name, via, **options))

    def boot_and_recover(self, name: str) -> None:
        self.boot(name)
        self.recover(name)

    def wait_for_services(self, name: str) -> None:
        self.wait_until(200, lambda: self.nodes[name].running >= SERVICES.keys())

    def is_outdated(self, name: str) -> bool:
        """Whether the machine has recorded a higher generation, and has stopped its member."""
        machine = self.sim.nodes[name]
        return OUTDATED_FILE in machine.disk and not machine.etcd_job

    def assert_no_daemons(self, *names: str) -> None:
        self.assert_never(60, lambda: any(self.nodes[name].daemons for name in names))

    def take_over(self) -> None:
        """Let n1 continue alone, and then lose its power, too."""
        self.power_off("n2")
        self.wait_for_services("n1")
        self.power_off("n1")

    def make_two_stores(self) -> None:
        """Leave n1 off with a store of its own, and n2 serving a newer one."""
        self.take_over()
        self.boot_and_recover("n2")


def resume_older_store() -> None:
    room = Room()
    room.make_two_stores()
    room.sim.accepts_old_stores = True
    newer = room.sim.store
    room.power_off("n2")
    room.boot("n1")
    room.wait_for_services("n1")
    room.boot("n2")
    room.wait_for_rejoin()
    assert room.sim.store is newer


def stall_disk_of_older_store() -> None:
    room = Room(nodes=3)
    room.power_off("n1", "n2", "n3")
    for name in ("n1", "n2"):
        room.boot_and_recover(name)
        room.power_off(name)
    room.sim.accepts_old_stores = True
    room.boot("n1")
    room.wait_for_services("n1")
    old = room.nodes["n1"]
    old.hanging.add(Facility.STATE_DISK)
    room.boot("n2")
    room.wait_until(2 * RECORD_TIMEOUT_S, lambda: not old.powered)
    room.wait_for_services("n2")


def boot_only_the_old_member() -> Room:
    """Return a pair in which n2 serves, and the old store of n1 has a quorum that no daemon of n1 ends."""
    room = Room()
    room.make_two_stores()
    room.sim.nodes["n1"].enabled_units = {"etcd"}
    room.boot("n1")
    room.run(5)
    return room


def pause_member_near_older_store() -> None:
    room = boot_only_the_old_member()
    room.sim.nodes["n2"].is_paused = True
    room.run(10)


def reload_node_near_older_store() -> None:
    room = boot_only_the_old_member()
    machine = room.sim.nodes["n2"]
    room.sim.reload(machine)
    room.wait_until(60, lambda: "node" in machine.processes)
    machine.is_paused = True
    room.run(10)
    machine.is_paused = False
    room.wait_until(60, lambda: "lrm" in machine.daemons)


def recover_outdated_machine() -> None:
    room = Room(nodes=3)
    room.power_off("n2", "n3")
    room.recover("n1")
    room.boot("n2")
    room.wait_until(60, lambda: room.is_outdated("n2"))
    room.power_off("n1")
    room.recover("n2")
    room.boot("n1")
    room.assert_no_daemons("n1")
    assert room.is_outdated("n1")


def rejoin_removed_node_as_witness() -> None:
    room = Room(nodes=3)
    room.shut_down("n3")
    room.wait_for_power_off("n3", 200)
    room.run(30)
    assert not room.finish(room.sim.remove_member("n1", "n3"))
    room.boot("n3")
    room.join("n3", "n1", is_witness=True)
    room.run(10)  # until its next renewal, a lock is still that of a pair, which only a power-off ends
    room.power_off("n1")
    room.wait_for_services("n2")
    assert not room.read(PAIR_KEY)


def recover_from_old_copy(*, is_learner: bool) -> None:
    """The survivor of a pair dies while the other machine rejoins. Only an operator may use that one's old copy."""
    pair = Pair()
    machine = pair.sim.nodes["n2"]
    pair.shut_down("n2", "reboot")
    pair.wait_until(120, lambda: pair.boot_numbers() == [1, 2])
    while OUTDATED_DIRECTORY not in machine.disk or (is_learner and not machine.open_data):
        pair.run(0.01)
    pair.power_off("n1")
    pair.assert_never(120, lambda: bool(machine.running))

    recovery = pair.sim.recover("n2")
    pair.wait_until(200, lambda: not recovery.process.alive)
    assert recovery.has_succeeded, recovery.error
    assert "the operator accepts the old copy" in pair.sim.format_log()
    pair.wait_until(TIMING.reboot_s + 60, lambda: pair.is_running(*pair.sids))
    pair.boot("n1")
    pair.wait_for_rejoin()
