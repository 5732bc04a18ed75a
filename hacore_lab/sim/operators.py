"""A simulated operator, who changes the configuration, issues commands and reads the cluster's state."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol

from hacore.core.documents.schema import COMMANDS, MEMBERS, RESOURCES, STATUS, Commands, Resource, dump, parse
from hacore.core.documents.unowned import add_dismissals, unowned_of
from hacore.core.manager import commands
from hacore.core.protocol.locks import MANAGER_LOCK_KEY, agent_lock_key
from hacore.core.protocol.requests import JSON
from hacore_lab.sim.cluster_state import LoadStats, MemoryStore, Services


class ClusterAccess(Protocol):
    """A simulated cluster as its operators access it. Their connection never fails."""

    store: MemoryStore
    services: Services
    stats: LoadStats

    def write(self, key: str, value: JSON) -> None:
        """Write a document."""

    def log_event(self, actor: str, kind: str, fields: Mapping[str, Any]) -> None:
        """Add an event to the log of the run."""


class ClusterControls(Protocol):
    """Controls the hardware and the init systems of a simulated cluster, for the commands of a scenario."""

    def set_power(self, node: str, *, on: bool) -> None: ...

    def set_network(self, node: str, *, on: bool) -> None: ...

    def set_file_system(self, node: str, aspect: str, *, works: bool) -> None:
        """``aspect``: ``rw`` (documents can be read and written) or ``update`` (what is read is current)."""

    def shut_down(self, node: str, how: str) -> None:
        """``how``: ``reboot`` or ``shutdown``."""

    def restart_lrm(self, node: str) -> None: ...

    def stop_crm(self, node: str) -> None: ...

    def start_crm(self, node: str) -> None: ...

    def skip_rounds(self, kind: str, rounds: int) -> None:
        """Let all daemons of this kind skip some rounds of the lockstep simulator."""


class Operator:
    """Operates one simulated cluster."""

    def __init__(self, cluster: ClusterAccess) -> None:
        self.cluster = cluster

    def run_command(self, text: str, controls: ClusterControls) -> int:
        """Run a command of a scenario. Returns for how many seconds the next commands are delayed."""
        self.cluster.log_event("operator", "command", {"text": text})
        verb, *rest = text.split()
        match verb, *rest:
            case "delay", seconds:
                return int(seconds)
            case "skip-round", kind, *rounds:
                controls.skip_rounds(kind, int(rounds[0]) if rounds else 1)
            case "power", node, value:
                controls.set_power(node, on=value == "on")
            case "network", node, value:
                controls.set_network(node, on=value == "on")
            case "cfs", node, aspect, value:
                controls.set_file_system(node, aspect, works=value == "work")
            case (("reboot" | "shutdown"), node):
                controls.shut_down(node, verb)
            case "restart-lrm", node:
                controls.restart_lrm(node)
            case "crm", node, ("start" | "stop") as action:
                (controls.start_crm if action == "start" else controls.stop_crm)(node)
            case "crm", node, action, *args:
                self.queue_command(" ".join([action, *([node] if action.endswith("-node-maintenance") else args)]))
            case "member", node, action:
                others = [member for member in self.members if member != node]
                self.cluster.write(MEMBERS, [*others, node] if action == "add" else others)
            case "check", node, name, outcome:
                self.cluster.services.check_outcomes[node, name] = outcome
            case "service", sid, action, *args:
                self._run_service_command(sid, action, *args)
        return 0

    def give_command(self, text: str) -> None:
        """Log a command, and queue it for the master."""
        self.cluster.log_event("operator", "command", {"text": text})
        self.queue_command(text)

    def queue_command(self, text: str) -> None:
        queue = parse(self.cluster.store[COMMANDS], Commands, COMMANDS, Commands())
        self.cluster.write(COMMANDS, dump(commands.append(queue, text)))

    def confirm_off(self, node: str) -> None:
        """Confirm to the master that this node is off. The node must be off."""
        self.give_command(f"confirm-off {node} {self.cluster.store[agent_lock_key(node)].revision}")

    # ---------------------------------------------------------------------------------------------- configuration

    @property
    def resources(self) -> dict[str, Resource]:
        return parse(self.cluster.store[RESOURCES], dict[str, Resource], RESOURCES, {})

    @property
    def members(self) -> list[str]:
        return parse(self.cluster.store[MEMBERS], list[str], MEMBERS, [])

    def configure(self, sid: str, resource: Resource | None) -> None:
        """Add or change the configuration of a service; None removes it."""
        known = {name: dump(other) for name, other in self.resources.items() if name != sid}
        self.cluster.write(RESOURCES, known if resource is None else {**known, sid: dump(resource)})

    def request(self, sid: str, state: str) -> None:
        """Request a state for a service, if it is configured."""
        resource = self.resources.get(sid)
        if resource:
            resource.state = state
            self.configure(sid, resource)

    def dismiss(self, *names: str) -> None:
        """Dismiss side effects for all services that are warned about them."""
        unowned = unowned_of(self.cluster.store.read(("",)))
        self.cluster.write(RESOURCES, dump(add_dismissals(self.resources, unowned, names)))

    def _run_service_command(self, sid: str, verb: str, *args: str) -> None:
        if verb in {"migrate", "relocate", "stop"}:
            self.queue_command(f"{verb} {sid} {args[0]}")
        elif verb == "add":
            node, state, runs = (*args, *("", "started", "0")[len(args) :])
            self.configure(sid, Resource(node, state))
            if runs == "1":
                self.cluster.services.running[node].add(sid)
        elif verb == "shared-storage":
            self.cluster.services.on_shared_storage.add(sid)
        elif verb == "uncontained":
            self.cluster.services.uncontained.add(sid)
        elif verb == "local-data":
            self.cluster.services.with_local_data.add(sid)
        elif verb == "delete":
            self.configure(sid, None)
        elif verb in {"set-static-stats", "set-dynamic-stats"}:
            self.cluster.stats.set_stats(sid, verb, dict(zip(args[::2], args[1::2], strict=True)))
        else:
            self.change_service(sid, verb, *args)

    def change_service(self, sid: str, verb: str, *args: str) -> None:
        """Lock, unlock or declare a service, move it by hand, or request a state for it, if it is configured."""
        resource = self.resources.get(sid)
        if resource is None:
            return
        if verb == "if-isolated":
            resource.if_isolated = args[0]
        elif verb == "lock":
            resource.lock = args[0] if args else "backup"
            self.cluster.services.abandoned.discard(sid)
        elif verb == "unlock":
            resource.lock = ""
        elif verb == "manual-migrate":
            self._move_manually(sid, resource, args[0])
        else:
            resource.state = verb
        self.configure(sid, resource)

    def _move_manually(self, sid: str, resource: Resource, node: str) -> None:
        """Configure the service on another node, where it must be started again: a manual move stops it first."""
        self.cluster.services.running[resource.node].discard(sid)
        self.cluster.services.cached_writes[resource.node].discard(sid)
        resource.node = node

    # ---------------------------------------------------------------------------------------------------- queries

    @property
    def status(self) -> dict[str, Any]:
        value: dict[str, Any] = self.cluster.store[STATUS].value or {}
        return value

    def service_state(self, sid: str) -> str:
        record = self.status.get("services", {}).get(sid)
        return record["state"] if record else ""

    def find_nodes(self, sid: str) -> list[str]:
        return [node for node, running in self.cluster.services.running.items() if sid in running]

    def is_running(self, *sids: str) -> bool:
        """Return whether each service is started according to its record, and runs whole and only on its node."""
        records = self.status.get("services", {})
        return all(
            sid in records
            and records[sid]["state"] == "started"
            and self.find_nodes(sid) == [records[sid]["node"]]
            and not self.cluster.services.down_parts.get((records[sid]["node"], sid))
            and self.cluster.services.answers(records[sid]["node"], sid)
            for sid in sids
        )

    def find_master(self) -> str:
        lock = self.cluster.store[MANAGER_LOCK_KEY].value or {}
        owner: str = lock.get("owner", "")
        return owner
