"""``cluster recover``: this machine continues the store alone. :mod:`hacore.core.membership.recovery` has the steps."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from hacore.admin.api.setup import (
    Setup,
    await_documents,
    finish_patiently,
    prepare_system,
    start_daemons,
    summarise,
)
from hacore.admin.api.store_access import Report, is_keyless_witness, report_nothing
from hacore.admin.machine.credentials import create_credentials, install_archive, read_addresses
from hacore.core.daemons.takeover import Takeover
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.operator_documents import commands_of
from hacore.core.errors import OperationFailedError, RefusedError
from hacore.core.findings.phrases import format_age
from hacore.core.membership.etcd_member import format_url, read_own_address, read_setting
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from hacore.core.membership.manual_takeover import ManualTakeover, take_over_from
from hacore.core.membership.recovery import ELSEWHERE_ADVICE, ConfirmOldCopy, change_address, recover_etcd_member
from hacore.core.membership.shape_changes import enter_voter
from hacore.core.membership.unit_control import control_unit
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import time_of_day_s
from hacore.linux.peer_socket import find_addresses
from hacore.node.config.machine import load_config
from hacore.node.runtime.member_host import load_backend, lock_etcd_member, open_admin, run_steps
from hacore.node.runtime.shape_keeper import follow_shape, settle_shape
from hacore.node.runtime.takeover_host import PeerDevices


def recover_store(
    directory: Path, report: Report = report_nothing, *, address: str = "", confirm_old_copy: Report | None = None
) -> Setup:
    """Make this machine's etcd member the only one, and have the services of all other nodes recovered. Needs root.

    The call confirms that all other machines are off; otherwise services run twice. Raises RefusedError before anything
    is stopped, if one of them answers or is on. After an OperationFailedError or an interruption, it can be called
    again. ``address`` is the one that this machine's member has from now on; even a refused call adds it to the
    member's certificate.

    After an unfinished rejoin, only the data from before is left. ``confirm_old_copy`` then gets a warning, and raises
    an error unless that data may be used. Without it, the call is refused with that warning.
    """
    prepare_system(directory)
    if is_keyless_witness(directory):
        raise RefusedError(
            f"a witness lacks the keys for this; run it on a node that has survived, or copy {directory} from a node, "
            'as "On a witness" in docs/disasters.md shows; otherwise see `hacore cluster restore --help`'
        )
    if load_config(directory).is_pair:  # systemd makes the directory for the note that the member is current
        run_steps(directory, control_unit("start", "hacore-takeover"))
    name, old = run_steps(directory, read_setting("ETCD_NAME")), run_steps(directory, read_own_address())
    address = address or old
    if old and address not in (own := find_addresses()):
        raise RefusedError(
            f"this machine lacks the address {address} for its etcd member, and has {', '.join(own)}; "
            "to continue with one of these, run `hacore cluster recover --address ADDRESS`"
        )
    with lock_etcd_member():
        if old and address != old:
            report(f"moving this machine's etcd member from {old} to {address}")
            addresses = {name: [*dict.fromkeys([address, old, *read_addresses(directory, name)])]}
            archive = create_credentials(directory, addresses, with_authority=True).read_archive(name)
            install_archive(directory, archive, with_etcd=True)
            run_steps(directory, change_address(address))
        handlers = PeerDevices().handlers | {ConfirmOldCopy: partial(_ask_for_old_copy, confirm_old_copy)}
        run_steps(directory, recover_etcd_member(Takeover()), report, handlers)
    _announce_address(directory, name, address)
    settle_shape(directory, report)
    if load_config(directory).node:
        start_daemons(directory, report)
        _wait_for_master(directory, report)
    return finish_patiently(lambda: summarise(directory, [name]))


def _ask_for_old_copy(confirm: Report | None, request: ConfirmOldCopy) -> None:
    copy = Path(request.directory)
    written_s = max((path.stat().st_mtime for path in copy.glob("member/wal/*.wal")), default=0)
    if not written_s:
        raise RefusedError(f"this machine's etcd member has no usable data; {ELSEWHERE_ADVICE}")
    warning = (
        "this machine has not finished its rejoin, so it only has an old copy of the store, which was last written "
        f"{format_age(time_of_day_s() - written_s)} ago; later changes are lost, and replicated data may be outdated "
        "here, so it waits for `hacore node accept-loss`; if you can, bring the other machine back instead"
    )
    if confirm is None:
        raise RefusedError(warning)
    confirm(warning)


def _announce_address(directory: Path, name: str, address: str) -> None:
    """Enter the member's address in hacore.toml, in etcd's list and in the documents, if it is new."""
    url, config = format_url(address, CLIENT_PORT), load_config(directory)
    follow_shape(directory, {url, *load_backend(directory).endpoints}, is_pair=config.is_pair)
    open_admin(directory, [url]).update_peer_url(name, format_url(address, PEER_PORT))
    run_steps(directory, enter_voter(name, address))


def fence_peer(directory: Path, peer: str, report: Report = report_nothing) -> None:
    """In a pair whose store is down, switch the other machine off, and have its services recovered. Needs root.

    Raises RefusedError before anything is changed, and OperationFailedError.
    """
    prepare_system(directory)
    with lock_etcd_member():
        run_steps(directory, take_over_from(peer, ManualTakeover()), report, PeerDevices(directory).handlers)
    _wait_for_master(directory, report)


def _wait_for_master(directory: Path, report: Report) -> None:
    report("waiting for a node to take charge")
    if not await_documents(directory, _has_master_followed):
        raise OperationFailedError(
            "the store was taken over, but the other nodes are not fenced yet; see `hacore status`"
        )
    if await_documents(directory, lambda seen: status_of(seen).disarm, 0.0):  # the master has refused the confirmations
        report(
            "warning: the services of the other nodes were not recovered, because the cluster is paused; "
            "run `hacore cluster resume`, and `hacore node fence NODE --already-off` for each lost node"
        )


def _has_master_followed(snapshot: Snapshot) -> bool:
    """Whether a master has processed the confirmations. Until then, the states are those before the loss."""
    return not commands_of(snapshot).queue and "fence" not in status_of(snapshot).nodes.values()
