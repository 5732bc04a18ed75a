"""Compares Pacemaker's scheduler with hacore's daemons, which run the imported file in the simulator.

Pacemaker boots the cluster, and its CIB is imported with the status. Then both get the same fault. This file does not
interpret constraints: if hacore chooses other nodes, Pacemaker is asked whether these are allowed, and equally good.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Literal, NamedTuple
from xml.etree import ElementTree

import pytest

from hacore.admin.api.cluster_file import read_cluster_file
from hacore.admin.api.configuration import Draft
from hacore.admin.importing.remarks import Remark
from hacore.admin.importing.translation import Translation
from hacore.core.documents.document_keys import MEMBERS
from hacore.core.documents.rule_index import close_transitively
from hacore.core.documents.settings_document import Settings
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore_lab.sim import cluster_state, simulated_host
from hacore_lab.sim.simulator import Simulator
from tests.support.cibs import location, number_ids, translate
from tests.support.needs import SEARCH_PATH
from tests.support.processes import run_captured

SETTLE_S, FAILOVER_S, RETRIES_S = 3, 13, 12
"""Simulated time: without a start, after which the cluster is idle; for a failover; for starts on all nodes."""


class Fault(NamedTuple):
    kind: Literal["none", "node", "return", "crash", "broken"]
    """``return``: the node fails and returns. ``broken``: the resource crashes, and starts nowhere."""
    target: str = ""


@dataclass
class Outcome:
    nodes: dict[str, str]
    """By running resource."""
    started: list[str]
    earlier: dict[str, set[str]] = field(default_factory=dict)
    """By resource: the starts for which its start waits in Pacemaker's transition graph."""
    cib: str = ""


Kind = Literal["down", "runs", "restarted", "not restarted", "early", "forbidden node", "worse node"]
CAUSES: dict[Kind, tuple[Kind, ...]] = {
    "down": ("down",),
    "runs": ("runs",),
    "restarted": ("restarted", "worse node"),
    "not restarted": ("worse node",),
    "forbidden node": ("forbidden node",),
}
"""By deviation: those of an earlier resource in the start order from which it follows."""


class Deviation(NamedTuple):
    kind: Kind
    """What happens to the resource only under hacore."""
    resource: str


@lru_cache
def run_pacemaker(cib: str, *arguments: str) -> Outcome:
    """Run one transition."""
    with TemporaryDirectory() as directory:
        source, result, graph = (Path(directory, name) for name in ("in.xml", "out.xml", "graph.xml"))
        source.write_text(cib)
        command = ["crm_simulate", "-S", "-x", str(source), "-O", str(result), "-G", str(graph), *arguments]
        done = run_captured(command, env={"PATH": SEARCH_PATH})
        assert done.returncode == 0, done.stdout + done.stderr
        earlier, changed = read_start_order(ElementTree.parse(graph).getroot()), result.read_text()
    _, status = done.stdout.split("Revised Cluster Status")
    nodes = dict(re.findall(r"(\S+)\s+\(ocf:\S+\s+Started (\w+)", status))
    return Outcome(nodes, list(earlier), earlier, changed)


def read_start_order(graph: ElementTree.Element) -> dict[str, set[str]]:
    inputs, starts = {}, {}
    for synapse in graph:
        [action] = synapse.findall("action_set/*")
        inputs[action.attrib["id"]] = {trigger.attrib["id"] for trigger in synapse.iterfind("inputs/trigger/*")}
        if action.tag == "rsc_op" and action.get("operation") == "start":
            starts[action.attrib["id"]] = action.attrib["operation_key"].removesuffix("_start_0")
    close_transitively(inputs)
    return {name: {starts[other] for other in inputs[id_] if other in starts} for id_, name in starts.items()}


def add_constraints(cib: str, constraints: list[str]) -> str:
    opened = cib.replace("<constraints/>", "<constraints></constraints>")
    return opened.replace("</constraints>", number_ids("".join(constraints), f"added{len(cib)}-") + "</constraints>")


class ImportedCluster:
    """The real daemons on simulated nodes, with the services and rules of a cluster file."""

    def __init__(self, result: Translation, timing: Timing, patch: pytest.MonkeyPatch) -> None:
        with TemporaryDirectory() as directory:
            Path(directory, "file").write_text(result.render())
            file = read_cluster_file(Path(directory, "file"))
        empty = Snapshot({MEMBERS: Document(file.nodes, 1)}, 1)
        configuration = Draft(empty)
        configuration.settings = Settings(**file.settings)
        configuration.services, configuration.rules = file.services, file.rules
        configuration.place_services()
        self.parts = {sid: tuple(service.part_ids() or [sid]) for sid, service in file.services.items()}
        for module in (cluster_state, simulated_host):  # the simulator's own groups all have the same members
            patch.setattr(module, "list_parts", self.parts.__getitem__)
        self.sim = Simulator(1, nodes=file.nodes, timing=timing)
        self.started: list[str] = []
        self.broken, self._start = "", self.sim.services.start
        patch.setattr(self.sim.services, "start", self._record_start)
        self.sim.start_cluster({})
        for key, value in configuration.to_documents().items():
            self.sim.write(key, value)
        self._settle(SETTLE_S)

    def _record_start(self, node: str, sid: str, part: str) -> None:
        if part != self.broken:
            self._start(node, sid, part)
            self.started.append(part.partition(":")[2])

    def _settle(self, duration_s: float) -> None:
        self.sim.run(duration_s)
        for _ in range(10):
            count = len(self.started)
            self.sim.run(SETTLE_S)
            if len(self.started) == count:
                return
        pytest.fail(f"services keep starting: {self.started}")

    def _list_running(self) -> Iterator[tuple[str, str, str]]:
        for node in self.sim.nodes:
            yield from ((node, sid, part) for sid in self.parts for part in self.sim.services.running_parts(node, sid))

    def inject(self, fault: Fault) -> Outcome:
        if fault.kind != "none":
            self.started.clear()
        if fault.kind in {"node", "return"}:
            self.sim.power_off(fault.target, "power")
            self._settle(FAILOVER_S)
        if fault.kind == "return":
            self.started.clear()
            self.sim.boot(fault.target)
            self._settle(2 * SETTLE_S)
        for node, sid, part in list(self._list_running()):
            if part == f"ocf:{fault.target}":
                self.sim.services.crash(node, sid, part)
                self.sim.notify_exit(self.sim.nodes[node], sid)
        if fault.kind == "crash":
            self._settle(SETTLE_S)
        if fault.kind == "broken":
            self.broken = f"ocf:{fault.target}"
            self._settle(RETRIES_S)  # during an attempt, the earlier members of a group run
        return Outcome({part.partition(":")[2]: node for node, _, part in self._list_running()}, self.started)


class Comparison:
    """One CIB under both managers."""

    def __init__(self, cib: str) -> None:
        self.nodes = [node.attrib["uname"] for node in ElementTree.fromstring(cib).iter("node")]
        self._cib, self._boot = cib, [f"--node-up={node}" for node in self.nodes]
        self.booted = run_pacemaker(cib, *self._boot)
        self.result = translate(self.booted.cib)
        self.run_hacore = lru_cache(self._simulate)

    def list_faults(self) -> list[Fault]:
        """Return the faults. If hacore moves a resource as it takes over, only that is compared: no fault is alike."""
        if any(
            self.booted.nodes.get(name, node) != node for name, node in self.run_hacore(Fault("none")).nodes.items()
        ):
            return [Fault("none")]
        used = sorted(set(self.booted.nodes.values()))
        faults = [Fault("none"), *(Fault("node", node) for node in self.nodes), *(Fault("return", it) for it in used)]
        return faults + [fault for it in self.booted.nodes for fault in (Fault("crash", it), Fault("broken", it))]

    def _simulate(self, fault: Fault) -> Outcome:
        timing = Timing(failback_delay_s=2) if fault.kind == "return" else Timing()
        with pytest.MonkeyPatch.context() as patch:
            return ImportedCluster(self.result, timing, patch).inject(fault)

    def ask_pacemaker(self, fault: Fault, *constraints: str) -> Outcome:
        """Return the outcome of the fault, with further constraints."""
        if fault.kind == "none":
            return run_pacemaker(add_constraints(self._cib, [*constraints]), *self._boot)
        cib = add_constraints(self.booted.cib, [*constraints])
        if fault.kind in {"crash", "broken"}:
            code = 7 if fault.kind == "crash" else 6  # "not running", and "not configured", which is fatal everywhere
            return run_pacemaker(
                cib, f"--op-inject={fault.target}_monitor_10000@{self.booted.nodes[fault.target]}={code}"
            )
        lost = run_pacemaker(cib, f"--node-down={fault.target}")
        return lost if fault.kind == "node" else run_pacemaker(lost.cib, f"--node-up={fault.target}")

    def find_deviations(self, fault: Fault) -> set[Deviation]:
        ours, theirs = self.run_hacore(fault), self.ask_pacemaker(fault)
        found = set()
        if ours.nodes != theirs.nodes and fault.kind != "broken":
            names = ours.nodes | theirs.nodes
            bans = [location(name, node) for name in names for node in self.nodes if node != ours.nodes.get(name)]
            allowed = self.ask_pacemaker(fault, *bans).nodes
            found |= {Deviation("forbidden node", it) for it in ours.nodes if it in theirs.nodes and it not in allowed}
            # All scores are multiples of 50, so these only break ties.
            nudged = self.ask_pacemaker(fault, *(location(name, node, 1) for name, node in ours.nodes.items()))
            if nudged.nodes.keys() == theirs.nodes.keys():
                theirs = nudged
            found |= {
                Deviation("worse node", it) for it, node in ours.nodes.items() if theirs.nodes.get(it, node) != node
            }
        found |= {Deviation("down", name) for name in theirs.nodes.keys() - ours.nodes.keys()}
        found |= {Deviation("runs", name) for name in ours.nodes.keys() - theirs.nodes.keys()}
        if fault.kind != "broken":
            alike = {name for name, _ in ours.nodes.items() & theirs.nodes.items()}
            found |= {Deviation("restarted", name) for name in alike & {*ours.started} - {*theirs.started}}
            found |= {Deviation("not restarted", name) for name in alike & {*theirs.started} - {*ours.started}}
            first = {name: ours.started.index(name) for name in alike.intersection(ours.started)}
            for name in first.keys() & theirs.earlier.keys():
                found |= {Deviation("early", name) for it in theirs.earlier[name] if first.get(it, -1) > first[name]}
        return found

    def explain(self, fault: Fault) -> dict[Deviation, set[str]]:
        """Return each deviation with the codes of the stated differences that predict it."""
        codes = {}
        for deviation in self.find_deviations(fault):
            remarks = [remark for remark in self.result.remarks if deviation.resource in remark.services]
            codes[deviation] = {remark.code for remark in remarks if self._predicts(remark, deviation, fault)}
        for (kind, name), own in codes.items():
            if fault.kind == "return" and kind in {"restarted", "not restarted"}:  # it was elsewhere during the loss
                loss = self.explain(Fault("node", fault.target))
                own.update(*(loss.get(Deviation(before, name), ()) for before in ("down", "runs", "worse node")))
        earlier = self.ask_pacemaker(fault).earlier | self.booted.earlier
        for deviation, own in codes.items():
            needed = earlier.get(deviation.resource, ())
            causes = [Deviation(kind, name) for name in needed for kind in CAUSES.get(deviation.kind, ())]
            codes[deviation] = own or {code for cause in causes for code in codes.get(cause, ())}
        return codes

    def _predicts(self, remark: Remark, deviation: Deviation, fault: Fault) -> bool:
        theirs, causes = self.ask_pacemaker(fault), set(remark.causes)
        is_cause_down = not causes <= theirs.nodes.keys()
        uses_banned_node = theirs.nodes.get(deviation.resource) in causes
        ours = self.run_hacore(fault)
        is_node_used = any(outcome.nodes.get(it) in causes for outcome in (ours, theirs) for it in remark.services)
        has_cause_crashed = fault.kind == "crash" and fault.target in causes
        has_target_moved = ours.nodes.get(fault.target) != self.booted.nodes.get(fault.target)
        survivors = {name for name, node in self.booted.nodes.items() if fault.target not in {name, node}}
        is_displaced = any(theirs.nodes.get(it) != self.booted.nodes[it] for it in survivors & {*remark.services})
        lacks_node = is_displaced or not theirs.nodes.keys() >= {*remark.services}
        is_cornered = is_cause_down or any(
            it.code in {"apart", "shared-ban"} and fault.target in it.services for it in self.result.remarks
        )
        predictions = {
            "fails-with": {"down": is_cause_down},
            "optional-order": {"down": is_cause_down},
            "runs-without": {"runs": is_cause_down},
            "restarts-with": {"restarted": not causes.isdisjoint(theirs.started)},
            "shared-ban": {"down": uses_banned_node, "worse node": uses_banned_node},
            "failback": {"worse node": fault.kind == "return"},
            "crash-limit": {"worse node": has_cause_crashed, "restarted": has_cause_crashed},
            "follows-later": dict.fromkeys(("forbidden node", "worse node"), has_cause_crashed and has_target_moved),
            "retries": dict.fromkeys(("runs", "restarted", "forbidden node"), has_cause_crashed and is_cornered),
            "apart": {"down": lacks_node, "runs": lacks_node, "worse node": True},
            "apart-score": {"runs": True, "worse node": True},
            "negative-score": dict.fromkeys(("down", "runs", "worse node"), is_node_used),
            "outweighed": dict.fromkeys(("runs", "worse node", "forbidden node"), is_node_used),
            "joined": {"runs": len({theirs.nodes.get(it) for it in causes}) > 1, "worse node": True},
            "unmanaged": {"down": True},
            "kept-down": {"down": True},
        }
        return predictions.get(remark.code, {}).get(deviation.kind, False)
