"""``hacore recover``: this machine continues the store alone, after an operator has confirmed that the others are off.

The steps are those of :mod:`hacore.core.protocol.tables.takeover_table`. But unless the etcd member is the current one
of a pair, its documents may be old. This machine's services are then stopped first. To the protocol, that is a power
failure of all machines at the time of these documents. Only the records of replicas can have become wrong since.
"""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import compress
from pathlib import Path

from hacore.admin.api.setup import START_TIMEOUT_S, Report, Setup, check_system, start_daemons, summarise
from hacore.admin.api.store_access import connect_store, read
from hacore.admin.machine.etcd_setup import is_listening
from hacore.admin.machine.first_documents import POLL_INTERVAL_S
from hacore.core.documents.schema import commands_of, status_of
from hacore.core.errors import OperationFailedError, RefusedError, StoreError
from hacore.linux.peer_socket import find_addresses
from hacore.linux.systemd_units import control_unit, reload_units
from hacore.node.config.machine import load_config, state_path
from hacore.node.runtime import etcd_member
from hacore.node.runtime.lease_messages import PeerDirectory, ping_peers
from hacore.node.runtime.takeover_host import TakeoverHost, read_note
from hacore.node.stores.etcd_admin import EtcdMember
from hacore.services.execution import wait_until

MEMBER_START_S, ELECTION_S = 10.0, 3.0
ELSEWHERE_ADVICE = "run this on another machine, or see `hacore restore --help`"


def recover_store(directory: Path, report: Report = lambda _: None) -> Setup:
    """Make this machine's etcd member the only one, and have the services of all other nodes recovered. Needs root.

    The call confirms that all other machines are off; otherwise services run twice. Raises RefusedError before anything
    is changed, if one of them answers. After an OperationFailedError or an interruption, it can be called again.
    """
    check_system(directory)
    if not (address := etcd_member.read_own_address()) or not etcd_member.has_etcd_data():
        raise RefusedError(f"this machine has no data of an etcd member that hacore has set up; {ELSEWHERE_ADVICE}")
    with etcd_member.lock_member():
        if not etcd_member.DECISION_FILE.exists():
            _decide(directory, address, report)
        elif etcd_member.may_be_old():  # the others may have returned since the interruption
            _refuse_others(directory, [])
        host = TakeoverHost(directory, report)

        def advance() -> bool:
            if etcd_member.DECISION_FILE.exists():
                host.run_round()
            return etcd_member.has_quorum(directory, address)

        if not wait_until(advance, START_TIMEOUT_S, POLL_INTERVAL_S):
            raise OperationFailedError("etcd does not continue alone; see `journalctl -u etcd`, then try again")
    voters = [etcd_member.read_setting("ETCD_NAME")]
    if load_config(directory).node:
        start_daemons(directory, report)
        report("waiting for the master")
        if not wait_until(lambda: _has_master_followed(directory), START_TIMEOUT_S, POLL_INTERVAL_S):
            raise OperationFailedError("the store works, but no master has fenced the other nodes; see `hacore status`")
    return summarise(directory, voters)


def _has_master_followed(directory: Path) -> bool:
    """Whether a master has processed the confirmations. Until then, the states are those before the loss."""
    with suppress(StoreError), connect_store(directory) as store:
        snapshot = read(store)
        return not commands_of(snapshot).queue and "fence" not in status_of(snapshot).nodes.values()
    return False


def _decide(directory: Path, address: str, report: Report) -> None:
    """Record the decision to take over, unless the member is the only one already. Raises RefusedError."""
    etcd_member.release_member()
    wait_until(lambda: bool(etcd_member.ask_for_members(address)), MEMBER_START_S, POLL_INTERVAL_S)
    if wait_until(lambda: etcd_member.has_quorum(directory, address), ELECTION_S, POLL_INTERVAL_S):
        if etcd_member.is_only_voter(address):
            return
        raise RefusedError("the store has a quorum; for a lost machine or a failed service, see `hacore status`")
    members = etcd_member.ask_for_members(address)
    if not (own := etcd_member.find_member(members, address)) or own.is_learner:
        raise RefusedError(f"this machine's etcd member does not run, or has not finished joining; {ELSEWHERE_ADVICE}")
    _refuse_others(directory, members)
    if may_be_old := read_note() is None:
        report("stopping hacore and its services on this machine, because its data may be old")
        control_unit("stop", "hacore")
    etcd_member.install_unit_settings()  # without them, etcd would ignore the hold and the decision
    reload_units()
    etcd_member.hold_member()
    try:  # a machine that has booted meanwhile may have reached the store
        _refuse_others(directory, members)
    except RefusedError:
        etcd_member.release_member()
        if load_config(directory).node:
            control_unit("start", "hacore", "--no-block")
        raise
    etcd_member.record_decision(may_be_old=may_be_old)


def _refuse_others(directory: Path, members: list[EtcdMember]) -> None:
    node = load_config(directory).node
    urls = [*etcd_member.load_backend(directory).endpoints, *(member.peer_url for member in members)]
    refuse_answers(map(etcd_member.find_host, urls), PeerDirectory.load(state_path(directory, node)), node)


def refuse_answers(etcd_addresses: Iterable[str], peers: PeerDirectory, own_node: str = "") -> None:
    """Raise RefusedError if an etcd member or a CRM answers on another machine."""
    others = sorted({*etcd_addresses} - {*find_addresses()})
    with ThreadPoolExecutor() as pool:
        found = [f"etcd at {host}" for host in compress(others, pool.map(is_listening, others))]
    found += [node for node, pong in ping_peers(peers, own_node).items() if pong.addresses and node != own_node]
    if found:
        raise RefusedError(f"{found[0]} still answers; switch that machine off, or see `hacore doctor`")
