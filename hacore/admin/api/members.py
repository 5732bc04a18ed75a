"""Creates a cluster, and the methods of ``Cluster`` that add, remove and replace its nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path

from msgspec import Struct

from hacore.admin.api.arguments import check_node_names, require_node
from hacore.admin.api.configuration import Draft
from hacore.admin.api.store_access import StoreConnection, read
from hacore.admin.api.write_path import write_configuration
from hacore.admin.machine.first_documents import POLL_INTERVAL_S, create
from hacore.core.documents.generation import generation_of, is_missing
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.registration import MachineBoot, Registration, machine_of
from hacore.core.documents.rule_edits import keep_nodes
from hacore.core.documents.rule_text import describe_rule
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.shape import etcd_urls_of, find_host
from hacore.core.errors import OperationFailedError, RefusedError
from hacore.core.findings.codes import Finding, refuse_failures
from hacore.core.membership.machine_requests import RemoveEtcdMember
from hacore.core.membership.shape_changes import remove_voter
from hacore.interlock.locks import agent_lock_key
from hacore.node.config.directory import read_node_names, read_settings, timing_of
from hacore.node.config.machine import CONFIG_NAME, has_authority, load_config
from hacore.node.history.history_store import record_command
from hacore.node.runtime.joining import identify_machine, try_to_register
from hacore.node.runtime.member_host import is_listening, load_backend, open_admin, run_steps
from hacore.node.runtime.shape_keeper import settle_shape
from hacore.proxmox.backend import CorosyncError, PmxcfsBackend, read_timeouts
from hacore.services.execution import wait_until


class Membership(Struct, frozen=True):
    """The nodes of a cluster after a change, and the warnings about that change."""

    nodes: list[str]
    warnings: Sequence[Finding] = ()
    is_changed: bool = True


def create_cluster(directory: Path, nodes: Sequence[str], timing: Mapping[str, float]) -> Membership:
    """Create a cluster in the store that the directory's hacore.toml names. ``timing`` has changes to the defaults.

    Raises InvalidInputError and StoreError. Raises RefusedError if the store has a cluster with other nodes or another
    timing, if etcd is unprotected, or if the timing is too short for corosync's timeouts.
    """
    from hacore.admin.api.store_checks import check_corosync, check_encryption

    check_node_names(nodes)
    warnings = refuse_failures(check_encryption(directory))
    backend = load_config(directory).store
    if isinstance(backend, PmxcfsBackend):
        round_s = timing_of(Settings(timing={**backend.timing, **timing})).round_s
        with suppress(CorosyncError):  # the check reports it
            timing = {"election_s": read_timeouts().election_s(round_s), **timing}
        planned = Settings(timing={**backend.timing, **timing})
        warnings += refuse_failures(check_corosync(directory, planned, is_new=True))
    if create(directory, nodes, timing):
        return Membership(list(nodes), warnings)
    existing = read_node_names(directory)
    if {*existing} != {*nodes}:
        advice = "to join it, see `hacore node join --help`; a new cluster needs a store of its own"
        raise RefusedError(f"the store already has a cluster, with the nodes {', '.join(existing)}; {advice}")
    if not timing.items() <= read_settings(directory).timing.items():
        raise RefusedError("the store already has this cluster, with another timing; see `hacore cluster set --help`")
    return Membership(existing, warnings, is_changed=False)


class NodeEditor(StoreConnection):
    """The methods of ``Cluster`` for its nodes."""

    def members(self) -> list[str]:
        """Return the names of the nodes."""
        return node_names_of(read(self.store))

    def add_member(self, node: str) -> Membership:
        """Add a node. It inherits no fence device, drain, rule or report from an earlier node with its name.

        Raises RefusedError if it is a member, or if the timing is too short for corosync's timeouts.
        """

        def append(new: Draft) -> None:
            if node in new.nodes:
                advice = f"to give its name to another machine, run `hacore node add {node} --replace` on that machine"
                raise RefusedError(f"{node} is already a node of this cluster; {advice}")
            new.rules = keep_nodes(new.rules, new.nodes)
            new.nodes.append(node)
            new.forget_machine(node)

        draft = write_configuration(self, append)
        self._report_dropped_devices(draft, node)
        self._report_changed_rules(draft)
        return Membership(draft.nodes, draft.warnings)

    def _report_changed_rules(self, draft: Draft) -> None:
        for id_, old in draft.old.rules.items():
            if id_ not in draft.rules:
                self.on_progress(f"rule {id_} was removed with its nodes; it was: {describe_rule(old)}")
            elif draft.rules[id_] != old:
                self.on_progress(f"rule {id_} no longer names removed nodes; it was: {describe_rule(old)}")

    def _report_dropped_devices(self, draft: Draft, node: str) -> None:
        if node in draft.old.settings.fencing:
            self.on_progress(
                f"the fence devices of the earlier {node} were removed; add its own with `hacore node device {node}`"
            )

    def remove_member(self, node: str) -> Membership:
        """Remove a node or a witness. An etcd member that hacore has set up is removed if it no longer runs.

        The node's drain, reports and fence devices are dropped, and so is its name in rules. Only a machine that a
        recovery or a restore has left behind keeps its devices, because they show whether its power has returned.

        Two nodes that remain without a witness become a pair. Raises RefusedError while services may run on the node,
        or if the removal would switch off a rule. Raises OperationFailedError if its etcd member is left.
        """

        def drop(new: Draft) -> None:
            new.nodes = [other for other in new.nodes if other != node]
            new.rules = keep_nodes(new.rules, new.nodes)
            is_lost = generation_of(new.snapshot).number > 0 and is_missing(new.snapshot, node)
            new.forget_machine(node, keeps_devices=is_lost)

        voters = etcd_urls_of(read(self.store))
        is_node = node in self.members()
        if is_node:
            self._report_changed_rules(write_configuration(self, drop, depends_on=(agent_lock_key(node),)))
        was_learner = False
        if voters and has_authority(self.directory):
            was_learner = self._remove_learner(node)
            self._remove_vote(node, was_node=is_node)
        elif voters.get(node):
            raise OperationFailedError(
                f"{node} is no node, but its etcd member was not removed, and still counts for the quorum; "
                "repeat this command on a node that has the certificate authority"
            )
        if not (is_node or was_learner or node in voters):
            self.check_member(node)
        return Membership(self.members())

    def _remove_learner(self, name: str) -> bool:
        """Undo the unfinished join of the machine with this name or address. Returns whether there was one."""
        from hacore.admin.machine.credentials import read_addresses

        endpoints = load_backend(self.directory).endpoints
        admin = open_admin(self.directory, endpoints)
        for member in admin.list_members():
            # etcd learns the name of a member only from its first start.
            if member.is_learner and (
                member.name == name or find_host(member.peer_url) in {name, *read_addresses(self.directory, name)}
            ):
                run_steps(self.directory, iter(RemoveEtcdMember(endpoints, member.id)))
                return True
        return False

    def _remove_vote(self, name: str, *, was_node: bool) -> None:
        """Remove the machine's etcd member unless it runs, and complete any earlier change of the shape."""
        settle_shape(self.directory, self.on_progress)  # a pair must end while each machine still knows its peer
        endpoints = load_backend(self.directory).endpoints
        etcd_members = open_admin(self.directory, endpoints).list_members()
        if any(
            etcd_member.name == name and is_listening(find_host(etcd_member.peer_url)) for etcd_member in etcd_members
        ):
            advice = (
                "run `systemctl disable --now etcd` there, then repeat this command; "
                "if you no longer control that machine, add --stolen"
            )
            if not was_node:
                raise RefusedError(f"the etcd member of {name} still runs; {advice}")
            raise OperationFailedError(
                f"{name} is no node any more, but its etcd member still runs and votes; {advice}"
            )
        run_steps(self.directory, remove_voter(endpoints, name))
        settle_shape(self.directory, self.on_progress)

    def check_member(self, node: str) -> None:
        """Raise NotFoundError unless the node belongs to the cluster."""
        require_node(read(self.store), node)

    def replace_member(self, node: str) -> MachineBoot:
        """Make this machine the node, and confirm that the machine that was the node is powered off. Needs root.

        Waits to see whether the old machine writes heartbeats, and raises RefusedError if it does. If that machine is
        running but cut off, its services will run twice and may corrupt data. Also raises RefusedError if this machine
        is another node.

        If the hardware differs, the old machine's fence devices, drain, reports and failed starts are dropped.
        """
        self.check_member(node)
        own = load_config(self.directory).node
        if own and own != node:
            raise RefusedError(
                f"this machine is the node {own}, so it cannot become {node}; run this command on the new {node}, "
                f"or correct `node` in {self.directory / CONFIG_NAME} if this machine is that one"
            )
        old = machine_of(read(self.store), node)
        registration = Registration(node, identify_machine(self.directory, node), is_confirmed=True)

        def forget_other_hardware() -> None:
            # This precedes the registration, after which a repeated command would find only this machine.
            if old and old.instance != registration.machine.instance and not registration.machine.has_hardware_of(old):
                self._report_dropped_devices(write_configuration(self, lambda new: new.forget_machine(node)), node)

        wait_until(lambda: try_to_register(self.directory, registration, forget_other_hardware), inf, POLL_INTERVAL_S)
        record_command(self.store, f"node add {node} --replace", node)
        return registration.machine
