"""A simulated operator, who changes the configuration, issues commands and reads the cluster's state."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol

from hacore.core.documents.document_codec import dump, parse
from hacore.core.documents.document_keys import COMMANDS, MEMBERS, RESOURCES, STATUS
from hacore.core.documents.instructions import append_command, parse_instruction
from hacore.core.documents.operator_documents import Commands
from hacore.core.documents.resources import Resource
from hacore.core.documents.unowned import add_dismissals, unowned_of
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.locks import MANAGER_LOCK_KEY, agent_lock_key
from hacore_lab.sim.cluster_state import GUEST_LOCKS, LoadStats, MemoryStore, Services


class ClusterAccess(Protocol):
    """A simulated cluster as its operators access it. Their connection never fails."""

    store: MemoryStore
    services: Services
    stats: LoadStats

    def write(self, key: str, value: JSON) -> None:
        """Write a document."""

    def log_event(self, actor: str, kind: str, fields: Mapping[str, Any]) -> None:
        """Add an event to the log of the run."""


class Operator:
    """Operates one simulated cluster."""

    def __init__(self, sim: ClusterAccess) -> None:
        self.sim = sim

    def run_command(self, text: str) -> int:
        """Run a command of a scenario. Returns for how many seconds the next commands are delayed.

        A command for hardware or for an init system is only logged, because each simulator has its own.
        """
        self.sim.log_event("operator", "command", {"text": text})
        match text.split():
            case "delay", seconds:
                return int(seconds)
            case "crm", node, action, *args if action not in {"start", "stop"}:
                self.queue_command(" ".join([action, *([node] if action.endswith("-node-maintenance") else args)]))
            case "member", node, action:
                others = [other for other in self.node_names if other != node]
                self.sim.write(MEMBERS, [*others, node] if action == "add" else others)
            case "check", node, name, outcome:
                self.sim.services.check_outcomes[node, name] = outcome
            case "service", sid, action, *args:
                self._run_service_command(sid, action, *args)
        return 0

    def give_command(self, text: str) -> None:
        """Log a command, and queue it for the master."""
        self.sim.log_event("operator", "command", {"text": text})
        self.queue_command(text)

    def queue_command(self, text: str) -> None:
        queue = parse(self.sim.store[COMMANDS], Commands, COMMANDS)
        self.sim.write(COMMANDS, dump(append_command(queue, parse_instruction(text))))

    def confirm_off(self, node: str) -> None:
        """Confirm to the master that this node is off. The node must be off."""
        self.give_command(f"confirm-off {node} {self.sim.store[agent_lock_key(node)].revision}")

    # ---------------------------------------------------------------------------------------------- configuration

    @property
    def resources(self) -> dict[str, Resource]:
        return parse(self.sim.store[RESOURCES], dict[str, Resource], RESOURCES)

    @property
    def node_names(self) -> list[str]:
        return parse(self.sim.store[MEMBERS], list[str], MEMBERS)

    def configure(self, sid: str, resource: Resource | None) -> None:
        """Add or change the configuration of a service; None removes it."""
        others = self.resources
        others.pop(sid, None)
        if resource is None and self.sim.services.is_locked(sid):
            self.set_lock(sid, "")
        self.sim.write(RESOURCES, dump({**others, sid: resource} if resource else others))

    def set_lock(self, sid: str, operation: str) -> None:
        """Let an operation, such as a backup, lock the service; "" unlocks it."""
        self.sim.write(GUEST_LOCKS, self.sim.services.change_locks(sid, operation))

    def request(self, sid: str, state: str) -> None:
        """Request a state for a service, if it is configured."""
        self.change_service(sid, state)

    def dismiss(self, *names: str) -> None:
        """Dismiss side effects for all services that are warned about them."""
        obstacles = {sid: found.names for sid, found in unowned_of(self.snapshot).items()}
        self.sim.write(RESOURCES, dump(add_dismissals(self.resources, obstacles, names)))

    def _run_service_command(self, sid: str, verb: str, *args: str) -> None:
        services = self.sim.services
        traits = {
            "shared-storage": services.on_shared_storage,
            "uncontained": services.uncontained,
            "local-data": services.with_local_data,
        }
        if verb in {"migrate", "relocate", "stop"}:
            self.queue_command(f"{verb} {sid} {args[0]}")
        elif verb == "add":
            self.configure(sid, Resource(args[0], args[1] if args[1:] else "started"))
            if args[2:] == ("1",):
                services.running[args[0]].add(sid)
        elif verb in traits:
            traits[verb].add(sid)
        elif verb == "delete":
            self.configure(sid, None)
        elif verb.endswith("-stats"):
            self.sim.stats.set_stats(sid, verb, dict(zip(args[::2], args[1::2], strict=True)))
        else:
            self.change_service(sid, verb, *args[:1])

    def change_service(self, sid: str, verb: str, argument: str = "backup") -> None:
        """Lock, unlock or declare a service, move it by hand, or request a state for it, if it is configured."""
        services = self.sim.services
        resource = self.resources.get(sid)
        if resource is None:
            return
        match verb:
            case "if-isolated":
                resource.if_isolated = argument
            case "lock":
                self.set_lock(sid, argument)
                services.abandoned.discard(sid)
            case "unlock":
                self.set_lock(sid, "")
            case "manual-migrate":  # that stops the service first, so it must be started again
                services.running[resource.node].discard(sid)
                services.cached_writes[resource.node].discard(sid)
                resource.node = argument
            case _:
                resource.state = verb
        self.configure(sid, resource)

    # ---------------------------------------------------------------------------------------------------- queries

    @property
    def snapshot(self) -> Snapshot:
        return self.sim.store.read()

    @property
    def status(self) -> Any:
        return self.sim.store.get(STATUS)

    @property
    def records(self) -> Any:
        """The master's record of each service, as it is stored."""
        return self.status.get("services", {})

    def service_state(self, sid: str) -> str:
        return str(self.records.get(sid, {}).get("state", ""))

    def find_nodes(self, sid: str) -> list[str]:
        return [node for node, running in self.sim.services.running.items() if sid in running]

    def is_running(self, *sids: str) -> bool:
        """Return whether each service is started according to its record, and runs whole and only on its node."""
        records = self.records
        return all(
            sid in records
            and records[sid]["state"] == "started"
            and self.find_nodes(sid) == [node := records[sid]["node"]]
            and self.sim.services.answers(node, sid)
            for sid in sids
        )

    def find_master(self) -> str:
        return str(self.sim.store.get(MANAGER_LOCK_KEY).get("owner", ""))
