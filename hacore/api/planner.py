"""Previews the effect of a change or failure on a copy of the documents."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Self

from hacore.api.arguments import check_arguments, require_member
from hacore.api.redundancy import NO_QUORUM
from hacore.api.service_config import RequestedState, apply_options
from hacore.api.status_reader import find_quorum_warnings
from hacore.api.store_access import describe_service
from hacore.documents.rules import Rule, parse_rules, rules_of
from hacore.documents.schema import COMMANDS, RESOURCES, RULES, DocumentError, Resource, commands_of, dump, resources_of
from hacore.documents.validation import find_invalid_parts
from hacore.drivers.stores import Store
from hacore.errors import NotFoundError, RefusedError
from hacore.manager import commands
from hacore.manager.dry_run import Plan, plan, with_documents
from hacore.protocol.names import check_sid
from hacore.protocol.requests import JSON, Document, Snapshot


@check_arguments
class Planner:
    """Simulates the master on one revision of the documents, assuming that every start, stop and move succeeds.

    The cluster is not changed, and each plan begins at the same revision. Unknown nodes raise NotFoundError, except
    in a move: its plan shows the master's refusal.
    """

    def __init__(self, snapshot: Snapshot, store: Store | None = None) -> None:
        """With ``store``, which must stay open, the plans for a node also check the store's quorum."""
        self._snapshot, self._store = snapshot, store

    @classmethod
    def from_documents(cls, documents: Mapping[str, JSON]) -> Self:
        """Return a planner for the output of ``hacore plan documents``. No cluster is needed.

        Raises DocumentError for an invalid part, or an unknown field of a rule: a plan without them would mislead.
        """
        snapshot = Snapshot({key: Document(value, 1) for key, value in documents.items()}, 1)
        for part in find_invalid_parts(snapshot):
            raise DocumentError(str(part))
        parse_rules(snapshot[RULES].value, RULES)
        return cls(snapshot)

    def node_down(self, node: str) -> Plan:
        """Preview what happens if the node fails now and is fenced."""
        require_member(self._snapshot, node)
        if not (warnings := self._check_quorum(node)):
            return plan(self._snapshot, lambda seen: seen, (node,), describe=describe_service)
        unchanged = plan(self._snapshot, lambda seen: seen, describe=describe_service)
        started = [sid for sid, resource in resources_of(self._snapshot).items() if resource.state == "started"]
        stranded = dict.fromkeys(started, f"is not recovered, because {NO_QUORUM}")
        return replace(unchanged, stranded=stranded, warnings=warnings)

    def maintenance(self, node: str) -> Plan:
        """Preview what happens if the node is put into maintenance."""
        require_member(self._snapshot, node)
        return replace(self.command(f"enable-node-maintenance {node}"), warnings=self._check_quorum(node))

    def migrate(self, sid: str, node: str) -> Plan:
        """Preview the migration of a service."""
        return self.command(f"migrate {sid} {node}")

    def relocate(self, sid: str, node: str) -> Plan:
        """Preview the relocation of a service."""
        return self.command(f"relocate {sid} {node}")

    def command(self, text: str) -> Plan:
        """Preview a command in the master's queue, such as ``stop proc:web 10``."""
        return self._replace(COMMANDS, lambda seen: commands.append(commands_of(seen), text))

    def state(self, sid: str, state: RequestedState) -> Plan:
        """Preview a new requested state of a service."""
        if sid not in resources_of(self._snapshot):
            raise NotFoundError(f"there is no service {sid}")
        return self._put_service(sid, lambda configured: apply_options(configured[sid], {"state": state}))

    def add(self, sid: str, node: str) -> Plan:
        """Preview a new service with the requested state started."""
        check_sid(sid)
        require_member(self._snapshot, node)
        if sid in resources_of(self._snapshot):
            raise RefusedError(f"{sid} already exists")
        return self._put_service(sid, lambda _: Resource(node))

    def rules(self, added: Mapping[str, Rule]) -> Plan:
        """Preview additional placement rules, given by id."""
        return self._replace(RULES, lambda seen: {**rules_of(seen), **added})

    def _check_quorum(self, node: str) -> tuple[str, ...]:
        found = find_quorum_warnings(self._store, self._snapshot, node) if self._store else ()
        return tuple(warning.text for warning in found)

    def _put_service(self, sid: str, make: Callable[[dict[str, Resource]], Resource]) -> Plan:
        return self._replace(RESOURCES, lambda seen: {**resources_of(seen), sid: make(resources_of(seen))})

    def _replace(self, key: str, make: Callable[[Snapshot], object]) -> Plan:
        """``make`` gets the documents as they are when the work in progress is done."""
        return plan(
            self._snapshot, lambda seen: with_documents(seen, {key: dump(make(seen))}), describe=describe_service
        )
