"""The identity of a machine, and the transactions that bind a node to it."""

import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore.admin.machine.first_documents import create
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import FORMAT_KEY, STATUS
from hacore.core.documents.manager_status import Status, status_of
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.node_reports import Lack
from hacore.core.documents.registration import MachineBoot, MachineRefusedError, Registration, machine_of
from hacore.core.documents.validation import keep_unread_parts, leave_out_invalid
from hacore.core.protocol import previous_release
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Committed, Conflict, Read, Snapshot, Transact, Unavailable
from hacore.linux.file_locks import ProcessLock
from hacore.linux.hardware import read_firmware_id, read_mac_addresses
from hacore.node.config.directory import read_documents
from hacore.node.config.machine import open_store
from hacore.node.runtime import joining
from hacore.node.runtime.joining import JoiningSupervisor, identify_machine, try_to_register
from hacore.node.runtime.node_store import NodeStore
from hacore.node.stores import Store
from hacore.node.trace.recorder import Trace
from hacore_lab.trace_check.checker import check
from tests.support.old_formats import read_all, take_steps
from tests.support.reasons import make_reason
from tests.unit.admin.cli.transcript import Transcript

ORIGINAL = MachineBoot("first boot", "alpha", "uuid", ["a", "b"], "/etc/hacore")
REBOOTED = replace(ORIGINAL, instance="second boot")
CLONE = replace(REBOOTED, firmware_id="another uuid")
HEARTBEAT = {"heartbeat/alpha": {"by": "crm"}}


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    create(tmp_path, ["alpha"], {})
    with closing(open_store(tmp_path, 5.0)) as store:
        yield store


def decide(store: Store, registration: Registration, now_s: float = 0.0) -> Transact | None:
    snapshot = store.read(("",))
    assert isinstance(snapshot, Snapshot)
    return registration.decide(snapshot, now_s)


def register(store: Store, machine: MachineBoot) -> None:
    store.transact({}, {"machine/alpha": dump(machine)})


def commit(store: Store, request: Transact | None) -> bool:
    assert request
    return isinstance(store.transact(request.checks, request.writes), Committed)


def test_one_of_two_machines_that_start_at_once_is_registered(store: Store) -> None:
    first, second = Registration("alpha", ORIGINAL), Registration("alpha", CLONE)
    requests = [decide(store, first), decide(store, second)]
    assert [commit(store, request) for request in requests] == [True, False]
    with pytest.raises(MachineRefusedError, match="hacore node add alpha --replace"):
        decide(store, second, 1e6)


def test_machine_that_is_overtaken_before_its_transaction_is_not_registered(store: Store, tmp_path: Path) -> None:
    assert not try_to_register(tmp_path, Registration("alpha", CLONE), prepare=lambda: register(store, ORIGINAL))
    assert machine_of(read_documents(tmp_path, ""), "alpha") == ORIGINAL


def test_reboot_needs_silence_until_its_transaction(store: Store) -> None:
    assert commit(store, decide(store, Registration("alpha", ORIGINAL)))
    reboot = Registration("alpha", REBOOTED)
    assert decide(store, reboot) is None
    reboot.record_outage()
    assert decide(store, reboot, 100) is None
    request = decide(store, reboot, 200)
    store.transact({}, HEARTBEAT)
    assert not commit(store, request)
    assert decide(store, reboot, 300) is None
    assert commit(store, decide(store, reboot, 400))


def test_node_without_a_registration_registers_at_its_reload(store: Store, tmp_path: Path) -> None:
    store.transact({}, HEARTBEAT)
    assert not try_to_register(tmp_path, Registration("alpha", CLONE))
    assert try_to_register(tmp_path, Registration("alpha", ORIGINAL, is_reload=True))


@pytest.mark.usefixtures("store")
@pytest.mark.parametrize("has_served", [False, True])
def test_reload_does_not_end_the_wait_of_an_old_machine(tmp_path: Path, has_served: bool) -> None:
    node = JoiningSupervisor(tmp_path, "alpha", is_reload=has_served, explain_wait=lambda: "the peer may serve")
    node._handle_signal(signal.SIGUSR2)
    node._stop_next()
    assert (node.stop_request == "restart") == has_served
    node._handle_signal(signal.SIGTERM)
    assert node.is_shutting_down


def test_store_rejects_the_writes_of_a_replaced_machine(store: Store) -> None:
    register(store, ORIGINAL)
    own = NodeStore(store, "alpha", ORIGINAL.instance)
    assert isinstance(own.transact({}, HEARTBEAT), Committed)
    register(store, CLONE)
    assert own.transact({}, HEARTBEAT) == Conflict("machine/alpha")
    assert isinstance(own.read(("members",)), Unavailable)
    assert own.transact({}, HEARTBEAT) == Conflict("machine/alpha")


def test_store_of_a_node_keeps_the_checks_of_its_daemon(store: Store) -> None:
    register(store, ORIGINAL)
    own = NodeStore(store, "alpha", ORIGINAL.instance)
    store.transact({}, {"lock/manager": {"owner": "beta"}})
    assert own.transact({"lock/manager": 0}, {"lock/manager": {"owner": "alpha"}}) == Conflict("lock/manager")


@pytest.mark.parametrize("writer", [ORIGINAL, CLONE])
def test_trace_check_finds_the_write_of_a_clone(store: Store, tmp_path: Path, writer: MachineBoot) -> None:
    register(store, ORIGINAL)
    with closing(Trace(tmp_path / "trace/crm.jsonl", "alpha", "crm")) as trace:
        trace.write_start(Timing(), writer.instance)
        trace.write_request(Read(("",)), store.read(("",)))
        trace.write_request(Transact({}, HEARTBEAT), store.transact({}, HEARTBEAT))
    assert ("writes as alpha" in str(check([tmp_path]).problems)) == (writer is CLONE)


@pytest.mark.parametrize(
    ("addresses", "is_same"), [("ab", True), ("a", True), ("abc", True), ("ac", False), ("c", False)]
)
def test_network_card_may_fail_or_be_added(addresses: str, is_same: bool) -> None:
    assert replace(REBOOTED, mac_addresses=list(addresses)).has_hardware_of(ORIGINAL) == is_same


def test_missing_hardware_ids_are_no_evidence() -> None:
    unknown = replace(ORIGINAL, firmware_id="", mac_addresses=[])
    assert not unknown.has_hardware_of(unknown)


def test_local_cluster_may_be_moved(tmp_path: Path) -> None:
    assert identify_machine(tmp_path / "old", "alpha").has_hardware_of(identify_machine(tmp_path / "new", "alpha"))


def test_only_ids_that_a_disk_cannot_carry_are_read(tmp_path: Path) -> None:
    def add(directory: str, **files: str) -> None:
        (tmp_path / "class" / directory).mkdir(parents=True)
        for name, text in files.items():
            (tmp_path / "class" / directory / name).write_text(f"{text}\n")

    add("net/lo", type="772", address="loopback")
    add("net/bond0", type="1", address="derived", uevent="DEVTYPE=bond")
    add("net/veth0", type="1", address="virtual", addr_assign_type="1")
    assert (read_firmware_id(tmp_path), read_mac_addresses(tmp_path)) == ("", ["virtual"])
    add("net/eno1", type="1", device="", address="first", addr_assign_type="0")
    add("net/eno2", type="1", device="", address="derived", addr_assign_type="3")
    add("net/eno2/bonding_slave", perm_hwaddr="second")
    add("net/eno3", type="1", device="", address="configured", addr_assign_type="3")
    add("dmi/id", product_uuid="uuid")
    assert read_mac_addresses(tmp_path) == ["first", "second"]
    assert read_firmware_id(tmp_path) not in {"", "uuid"}


def test_registration_is_marked_only_while_nodes_of_the_previous_release_may_run(store: Store, tmp_path: Path) -> None:
    assert "upgraded/alpha" not in decide(store, Registration("alpha", ORIGINAL)).writes
    store.transact({}, {FORMAT_KEY: None})
    assert try_to_register(tmp_path, Registration("alpha", ORIGINAL))
    assert read_documents(tmp_path, "")["upgraded/alpha"].value == ORIGINAL.instance


@pytest.mark.parametrize("stored_format", [None, {"number": FORMAT}])
def test_failure_has_its_text_twice_only_while_such_nodes_may_run(store: Store, stored_format: object) -> None:
    store.transact({}, {FORMAT_KEY: stored_format})
    NodeStore(store, "alpha", "boot").transact({}, {"prerequisites/alpha": {"proc:a": dump(Lack(make_reason("no")))}})
    lack = store.read(("",))["prerequisites/alpha"].value["proc:a"]
    assert lack.get("reason") == (None if stored_format else "no")


@pytest.mark.parametrize(
    ("documents", "message"),
    [
        ({FORMAT_KEY: {"number": FORMAT + 1}}, f"the store has format {FORMAT + 1}"),
        ({FORMAT_KEY: None, "heartbeat/alpha/crm": {"at_s": 1}}, "update all nodes to 0.4.0 first"),
    ],
)
def test_node_changes_nothing_in_a_newer_store_or_beside_0_3(
    store: Store, tmp_path: Path, capsys: pytest.CaptureFixture[str], documents: dict[str, object], message: str
) -> None:
    store.transact({}, documents)
    before = read_documents(tmp_path, "")
    supervisor = JoiningSupervisor(tmp_path, "alpha", is_reload=True)
    with ProcessLock(tmp_path / "node.lock") as lock:
        supervisor._start_daemons(lock)
    assert message in capsys.readouterr().err
    assert (read_documents(tmp_path, ""), supervisor.pids) == (before, {})


def test_registration_cannot_be_deleted(store: Store, tmp_path: Path) -> None:
    register(store, ORIGINAL)
    Transcript(tmp_path).run_refused("cluster document machine/alpha --delete", "")


@pytest.mark.parametrize(
    ("last_format", "is_system", "is_restarted"),
    [(previous_release.FORMAT, True, True), (previous_release.FORMAT, False, False), (FORMAT, True, False)],
)
def test_first_start_after_an_update_restarts_the_other_units(
    store: Store,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    last_format: int,
    is_system: bool,
    is_restarted: bool,
) -> None:
    log = tmp_path / "calls"
    (tmp_path / "systemctl").write_text(f'#!/bin/sh\necho "$@" >> {log}\n')
    (tmp_path / "systemctl").chmod(0o755)
    log.touch()
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(joining, "SYSTEM_DIRECTORY", tmp_path if is_system else tmp_path / "other")
    monkeypatch.setattr(JoiningSupervisor, "_execute", lambda *_: None)
    store.transact({}, {FORMAT_KEY: None, "heartbeat/alpha/crm": {"at_s": 1, "schema_level": last_format}})
    with ProcessLock(tmp_path / "node.lock") as lock:
        JoiningSupervisor(tmp_path, "alpha", is_reload=True)._start_daemons(lock)
    assert ({"try-restart", "hacore-takeover"} <= {*log.read_text().split()}) == is_restarted


@pytest.mark.parametrize("awaited", [[], ["beta"], ["beta", "gamma"]])
def test_masters_of_both_versions_share_the_awaited_nodes(store: Store, awaited: list[str]) -> None:
    store.transact({}, {FORMAT_KEY: None, STATUS: {"awaited_nodes": ["beta", "gamma"]}})
    seen = read_all(store)
    valid = leave_out_invalid(seen)
    assert status_of(valid).awaited_nodes == ["beta", "gamma"]
    new = keep_unread_parts(STATUS, seen[STATUS].value, valid[STATUS].value, dump(Status(awaited_nodes=awaited)))
    NodeStore(store, "alpha", "boot").transact({}, {STATUS: new})
    assert read_all(store)[STATUS].value == ({"awaited_nodes": awaited} if awaited else {})


def test_migration_keeps_the_awaited_nodes(store: Store) -> None:
    store.transact({}, {FORMAT_KEY: None, STATUS: {"awaited_nodes": ["beta"]}})
    list(take_steps(NodeStore(store, "alpha", "boot")))
    assert status_of(leave_out_invalid(read_all(store))).awaited_nodes == ["beta"]
    assert read_all(store)[STATUS].value.items() >= previous_release.lock_out({}).items()
