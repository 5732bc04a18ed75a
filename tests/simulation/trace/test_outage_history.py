"""Each outage of a service is in its history, `why` explains it, and SINCE starts anew. No other failure is listed."""

from __future__ import annotations

from pathlib import Path

import pytest

from hacore.admin.api.history import report_history
from hacore.admin.explain.summary import find_since_s
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.resources import Resource
from hacore_lab.sim.cluster_state import list_parts
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.tracing import untraced
from tests.support.simulated_incidents import Action, ask, combine, cut_off, give_command, read_evidence, simulate

pytestmark = untraced
SID = "vm:2"
GROUP = "group:1"
HEALTHY_S = 4.0


def list_lines(directory: Path, subject: str) -> list[str]:
    _, history = read_evidence(directory)
    return [entry.text for entry in report_history(history, subject, 0.0, None).entries]


def read_since_s(directory: Path, sid: str) -> float:
    since_s = find_since_s(*read_evidence(directory), sid, ServiceState.RUNNING)
    assert since_s is not None
    return since_s


def upgrade(*, starts_again: bool) -> Action:
    def run(sim: Simulator) -> None:
        sim.services.upgrades.add(("n2", SID))
        sim.services.stop("n2", SID, SID)
        sim.run(8.0)
        sim.services.upgrades.clear()
        if starts_again:
            sim.nodes["n2"].running.add(SID)

    return run


def back_up(sim: Simulator) -> None:
    """Stop the guest under a lock, and remove the lock before the guest runs again."""
    Operator(sim).change_service(SID, "lock")
    sim.nodes["n2"].running.discard(SID)
    sim.run(8.0)
    Operator(sim).change_service(SID, "unlock")


@pytest.mark.parametrize(
    ("action", "lock"),
    [
        (upgrade(starts_again=True), "package upgrade"),
        (upgrade(starts_again=False), "package upgrade"),
        (back_up, "backup"),
    ],
)
def test_outage_under_a_lock(tmp_path: Path, action: Action, lock: str) -> None:
    simulate(tmp_path, action, 8.0, healthy_s=HEALTHY_S)
    started = f"{SID} started on n2"
    assert list_lines(tmp_path, SID) == [started, f"{SID} is down on n2 during its {lock}", started]
    assert f"after it had been down for its {lock} since" in ask(tmp_path, SID).text
    assert read_since_s(tmp_path, SID) >= HEALTHY_S + 8.0


def test_repair_of_a_member(tmp_path: Path) -> None:
    member = list_parts(GROUP)[-1]

    def crash_member(sim: Simulator) -> None:
        Operator(sim).configure(GROUP, Resource("n2"))
        sim.run(6.0)
        sim.services.stop("n2", GROUP, member)

    simulate(tmp_path, crash_member, 8.0, healthy_s=HEALTHY_S)
    assert list_lines(tmp_path, GROUP)[-2:] == [f"{member} of {GROUP} failed on n2", f"{GROUP} started on n2"]
    assert f"because its member {member} had failed" in ask(tmp_path, GROUP).text
    assert read_since_s(tmp_path, GROUP) >= HEALTHY_S + 6.0


def test_stop_for_a_reboot(tmp_path: Path) -> None:
    def reboot(sim: Simulator) -> None:
        sim.write(SETTINGS, {"shutdown_policy": "freeze"})
        sim.shut_down("n2", "reboot")

    simulate(tmp_path, reboot, 20.0, healthy_s=HEALTHY_S)
    assert f"{SID} was stopped for the shutdown of n2" in list_lines(tmp_path, SID)
    assert "after a stop for the shutdown of n2" in ask(tmp_path, SID).text


def test_loss_of_the_node_and_its_kill_are_listed_for_the_service(tmp_path: Path) -> None:
    simulate(tmp_path, cut_off, 16.0, if_isolated="kill", healthy_s=HEALTHY_S)
    lines = list_lines(tmp_path, SID)
    assert any(line.startswith("n2 is being fenced") for line in lines)
    assert any(line.startswith(f"n2 killed {SID}") for line in lines)
    assert list_lines(tmp_path, "vm:1") == ["vm:1 started on n1"]


def test_services_that_return_after_a_drain_have_the_same_cause(tmp_path: Path) -> None:
    """An entry has one clause per cause."""

    def add_services(sim: Simulator) -> None:
        for number in range(10, 13):
            Operator(sim).configure(f"ct:{number}", Resource("n2"))

    drain = give_command("enable-node-maintenance n2")
    resume = give_command("disable-node-maintenance n2")
    simulate(tmp_path, combine(add_services, 4.0, drain, 6.0, resume), 8.0, healthy_s=HEALTHY_S)
    causes = [line.partition(" to n2: ")[2] for line in list_lines(tmp_path, "") if " to n2: " in line]
    assert causes == 4 * ["n2 was resumed after a drain"]


def test_migration_by_hand_is_no_failure(tmp_path: Path) -> None:
    guest = "guest:vm7"

    def migrate_by_hand(sim: Simulator) -> None:
        Operator(sim).configure(guest, Resource("n2"))
        sim.run(6.0)
        sim.nodes["n2"].running.remove(guest)
        sim.services.owners[guest] = "n3"
        sim.nodes["n3"].running.add(guest)

    simulate(tmp_path, migrate_by_hand, 8.0, healthy_s=HEALTHY_S)
    moved = f"{guest} moved from n2 to n3: it was moved without hacore"
    assert list_lines(tmp_path, guest) == [f"{guest} started on n2", moved]
