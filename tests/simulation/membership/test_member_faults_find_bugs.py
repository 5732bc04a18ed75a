"""Bugs planted in the steps of takeover, departure, `recover`, `restore` and `join` must fail the simulated faults.

They change an order, take a shortcut or widen a case, which mutmut never does. Before these steps were simulated, an
audit planted five such bugs, and four passed the tests. The first two below are the ones that it has described.
"""

import inspect
from functools import reduce
from types import CodeType, ModuleType
from typing import NamedTuple

import pytest

from hacore.core.documents import shape
from hacore.core.evidence import reset
from hacore.core.membership import (
    departure,
    etcd_member,
    recovery,
    shape_changes,
    takeover_steps,
    unit_control,
)
from hacore.core.membership import generation_guards as guards
from hacore_lab.sim.faults.campaign import find_failure
from hacore_lab.sim.faults.member_faults import Crash, MemberFaultRun
from tests.simulation.daemons import generation_scenarios
from tests.simulation.tracing import untraced

pytestmark = [untraced, pytest.mark.thorough]
SERVICES = {"ct:1": "n1", "ct:2": "n2"}
SEEDS, MAX_CALLS = range(8), 40


class Bug(NamedTuple):
    """A change of one function, and the fault that must show it: by itself, or with this crash after some call."""

    module: ModuleType
    function: str
    old: str
    new: str
    fault: str
    effect: str = ""
    nodes: int = 2


def skip(module: ModuleType, function: str, call: str, fault: str, effect: str = "", *, nodes: int = 2) -> Bug:
    """Return the bug that leaves out the calls which begin with this text."""
    return Bug(module, function, f"yield from {call}", f"yield from () if True else {call}", fault, effect, nodes)


BUGS = {
    "no power-off if the last query said off": Bug(
        takeover_steps,
        "TakeoverSteps._switch_peer_off",
        "self._finding = yield",
        "if self._takeover.power != {'off'}: self._finding = yield",
        "power_loss",
        "pause",
    ),
    "recover trusts a pair's machine that has booted alone": Bug(
        recovery,
        "_RecoverySteps._record_recovery",
        "noted is None",
        "noted is None and not (yield from LoadConfig()).is_pair",
        "lone_boot",
    ),
    "the held member keeps running": skip(etcd_member, "hold_member", "stop_unit", "power_loss"),
    "the hold is not noted": skip(etcd_member, "hold_member", "WriteFile", "power_loss", "kill"),
    "a stop that hangs is not killed": skip(unit_control, "stop_unit", 'Systemctl(("kill"', "power_loss"),
    "the forced member serves clients": Bug(etcd_member, "record_decision", "FORCED_PORT", "CLIENT_PORT", "power_loss"),
    "the decision is never removed": skip(etcd_member, "clear_decision", "RemovePath", "power_loss"),
    "the peer is not confirmed to be off": Bug(
        takeover_steps,
        "TakeoverSteps._confirm_others_off",
        "confirm_others_off(snapshot, self._node)",
        "{}",
        "cut_link",
    ),
    "the peer is not asked again": Bug(
        takeover_steps, "TakeoverSteps._answer", "(yield from PingNodes()).get(peer)", "None", "late_repair"
    ),
    "a working member counts as failed": Bug(
        takeover_steps, "TakeoverSteps._check_member", "is_answering = bool(", "is_answering = not bool(", "full_disk"
    ),
    "old data rejoins": skip(takeover_steps, "TakeoverSteps._rejoin", "etcd_member.begin_rejoin", "power_loss"),
    "a learner is never promoted": skip(takeover_steps, "TakeoverSteps._rejoin", "PromoteLearner", "power_loss"),
    "recover leaves the services running": Bug(
        recovery, "_RecoverySteps.__init__", 'control_unit("stop", "hacore")', "iter(())", "lost_majority", nodes=3
    ),
    "recover does not look again after the hold": skip(
        recovery, "_RecoverySteps._are_others_off", "_refuse_others", "lost_with_device", "pause"
    ),
    "recover keeps replicas current": Bug(
        takeover_steps,
        "TakeoverSteps._confirm_others_off",
        "distrust_replicas(snapshot)",
        "{}",
        "lost_majority",
        nodes=3,
    ),
    "a silent device counts as off": Bug(reset, "shows_power_loss", 'state == "off"', 'state != "on"', "lone_boot"),
    "a lone voter needs no evidence": Bug(
        takeover_steps, "TakeoverSteps._observe_working_member", "len(voters) > 1", "len(voters) > 0", "lone_boot"
    ),
    "a backup keeps replicas current": Bug(
        recovery,
        "select_documents",
        "distrust_replicas(snapshot)",
        "{key: snapshot[key].value for key in distrust_replicas(snapshot)}",
        "lost_all",
    ),
    "restore writes the members first": Bug(
        recovery, "write_documents", "key == MEMBERS", "key != MEMBERS", "lost_all"
    ),
    "restore keeps no generation": skip(recovery, "restore_store", "etcd_member.write_generation", "lost_all"),
    "etcd's settings are not synced": Bug(etcd_member, "start_etcd_member", "write_durably", "WriteFile", "lost_data"),
    "an empty member keeps its old id": skip(etcd_member, "add_learner", "RemoveEtcdMember", "lost_data", nodes=3),
    "join keeps outdated data": skip(
        shape_changes, "join_etcd_member", "etcd_member.discard_failing_member", "lost_majority", nodes=3
    ),
    "join keeps the mark of outdated data": skip(
        etcd_member, "start_etcd_member", "_clear_outdated_mark", "lost_majority", nodes=3
    ),
    "a third voter does not wait for the withdrawal": Bug(
        shape_changes, "settle_pair", "not awaited and (", "(", "shape_change", nodes=3
    ),
    "a machine that withdraws keeps its note": skip(
        takeover_steps, "TakeoverSteps._withdraw", "RemovePath", "shape_change", nodes=3
    ),
    "the member is copied while it runs": skip(departure, "_copy_data", "control_unit", "slow_reboot"),
    "a departed machine keeps the removed data": skip(departure, "_restore_copy", "Re", "lost_during_reboot"),
    "a node starts without a note": Bug(guards, "StartGuard.explain_wait", "note=True", "note=False", "lone_boot"),
    "a new pair runs no takeover daemon": skip(shape_changes, "adopt_shape", "control_unit", "shape_change", nodes=3),
}
STALLED = "stall_disk_of_older_store"
BOOTED = "recover_outdated_machine"
TWO_STORE_BUGS = {
    "a waiting node ignores notices": skip(guards, "StartGuard.explain_wait", "_give_way(self", BOOTED),
    "a node starts while an old one serves": skip(guards, "StartGuard.explain_wait", "SendNotices", STALLED),
    "a CRM sends no notices": Bug(guards, "watch_lost_machines", "SendNotices(snapshot))", "()) or ()", BOOTED),
    "only the first notice is answered": Bug(
        guards, "NoticeReceiver.accept", "_own_generation", "_highest_notice", STALLED
    ),
    "a running node is not reset": skip(guards, "NoticeReceiver.leave", "_reset_outdated_machine", STALLED),
    "the reset waits for the disk": skip(guards, "_reset_outdated_machine", "generations.reset", STALLED),
    "a reload enters an older store": Bug(
        guards,
        "explain_reload_wait",
        "refusal(snapshot",
        "refusal(None",
        "reload_node_near_older_store",
    ),
    "daemons call a lost peer": Bug(
        shape,
        "list_daemon_endpoints",
        "url not in lost",
        "True",
        "pause_member_near_older_store",
    ),
}
"""These need two stores with a quorum each, so their fault is a scenario of generation_scenarios.py."""


def plant(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the function's code, so that modules which have imported it get the bug, too."""
    function = reduce(getattr, bug.function.split("."), bug.module)
    source = inspect.getsource(function)
    assert bug.old in source, f"{bug.function} has changed; adapt this bug"
    changed = inspect.getsource(bug.module).replace(source, source.replace(bug.old, bug.new))
    code = compile(changed, "<planted>", "exec")
    for name in bug.function.split("."):
        [code] = [it for it in code.co_consts if isinstance(it, CodeType) and it.co_name == name]
    monkeypatch.setattr(function, "__code__", code)


def make_run(bug: Bug, seed: int, crash: Crash | None) -> MemberFaultRun:
    run = MemberFaultRun(seed, SERVICES, bug.fault, bug.nodes)
    run.crash = crash
    return run


def list_cases(bug: Bug) -> list[tuple[int, Crash | None]]:
    """Return seeds and crashes."""
    if bug.effect:
        return [(0, Crash(calls, bug.effect)) for calls in range(1, MAX_CALLS)]
    return [(seed, None) for seed in SEEDS]


@pytest.mark.parametrize("name", BUGS)
def test_planted_bug_is_found(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = BUGS[name]
    plant(bug, monkeypatch)
    failures = ((case, find_failure(make_run(bug, *case))) for case in list_cases(bug))
    case, failure = next((it for it in failures if it[1]), ((0, None), None))
    assert failure
    assert failure.kind != "crash" or failure.name == "AssertionError", failure.text
    monkeypatch.undo()
    make_run(bug, *case).run()


@pytest.mark.parametrize("name", TWO_STORE_BUGS)
def test_planted_bug_is_found_with_two_stores(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = TWO_STORE_BUGS[name]
    plant(bug, monkeypatch)
    with pytest.raises(AssertionError):
        getattr(generation_scenarios, bug.fault)()
