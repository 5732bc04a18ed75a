"""The identity of a machine, and the transactions that bind a node to it."""

import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore.admin.machine.first_documents import create
from hacore.core.documents.document_codec import dump
from hacore.core.manager.node_lifecycle import (
    MachineBoot,
    MachineRefusedError,
    Registration,
    list_old_nodes,
    machine_of,
)
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Committed, Conflict, Read, Snapshot, Transact, Unavailable
from hacore.linux.hardware import read_firmware_id, read_mac_addresses
from hacore.node.config.directory import read_documents
from hacore.node.config.machine import open_store
from hacore.node.runtime.joining import JoiningSupervisor, NodeStore, identify_machine, try_to_register
from hacore.node.stores import Store
from hacore.node.trace.recorder import Trace
from hacore_lab.trace_check.checker import check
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


def test_node_counts_as_old_until_this_version_has_registered_its_boot(store: Store, tmp_path: Path) -> None:
    def list_old() -> list[str]:
        return list_old_nodes(read_documents(tmp_path, ""))

    assert list_old() == []
    register(store, ORIGINAL)
    assert list_old() == ["alpha"]
    assert try_to_register(tmp_path, Registration("alpha", ORIGINAL))
    assert list_old() == []
    register(store, REBOOTED)
    assert list_old() == ["alpha"]


def test_refusal_of_an_old_node_names_the_release_in_between(store: Store, tmp_path: Path) -> None:
    register(store, ORIGINAL)
    transcript = Transcript(tmp_path)
    transcript.run_refused("cluster resume", "0.3.0")
    transcript.run("status")
    assert any("alpha has last run hacore 0.2.0" in line for line in transcript.lines)
    transcript.run_refused("cluster document machine/alpha --delete", "")
