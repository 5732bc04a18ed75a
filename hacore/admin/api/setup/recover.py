"""``hacore recover``: this machine continues the store alone. :mod:`hacore.core.membership.recovery` has the steps."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from hacore.admin.api.setup import START_TIMEOUT_S, Report, Setup, check_system, start_daemons, summarise
from hacore.admin.api.store_access import connect_store, read
from hacore.admin.machine.first_documents import POLL_INTERVAL_S
from hacore.core.daemons.takeover import Takeover
from hacore.core.documents.schema import commands_of, status_of
from hacore.core.errors import OperationFailedError, StoreError
from hacore.core.membership.etcd_member import read_setting
from hacore.core.membership.recovery import recover_member
from hacore.core.membership.unit_control import control_unit
from hacore.node.config.machine import load_config
from hacore.node.runtime.member_host import lock_member, run_steps
from hacore.node.runtime.takeover_host import PeerDevices
from hacore.services.execution import wait_until


def recover_store(directory: Path, report: Report = lambda _: None) -> Setup:
    """Make this machine's etcd member the only one, and have the services of all other nodes recovered. Needs root.

    The call confirms that all other machines are off; otherwise services run twice. Raises RefusedError before anything
    is changed, if one of them answers. After an OperationFailedError or an interruption, it can be called again.
    """
    check_system(directory)
    if load_config(directory).is_pair:  # systemd makes the directory for the note that the member is current
        run_steps(directory, control_unit("start", "hacore-takeover"))
    with lock_member():
        run_steps(directory, recover_member(Takeover()), report, PeerDevices().handlers)
    voters = [run_steps(directory, read_setting("ETCD_NAME"))]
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
