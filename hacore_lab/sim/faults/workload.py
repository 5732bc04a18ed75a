"""The features and commands that a simulated operator uses among the faults, with random subjects and values.

The operator makes no change that a command would refuse, and no wrong declaration. Only conflicts of exclusive uses
are written all the same, because the master must hold them back by itself.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import product
from random import Random
from typing import Any

from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import DYNAMIC_STATS, MEMBERS, RESOURCES, RULES, SETTINGS, STATIC_STATS
from hacore.core.documents.load_figures import Capacity, StaticStats
from hacore.core.documents.resources import SERVICE_SETTINGS, Resource
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rule_text import describe_rule
from hacore.core.documents.rules import (
    CheckOfNode,
    NodeAffinity,
    NodeAvoidance,
    NodeCheck,
    ResourceAffinity,
    Rule,
    StartOrder,
    rules_of,
)
from hacore.core.documents.setting_fields import SettingField
from hacore.core.documents.settings_document import CLUSTER_SETTINGS, NEW_CLUSTER_SETTINGS
from hacore.core.errors import RefusedError
from hacore.core.manager.dry_run import check_change, with_documents
from hacore.core.manager.node_lifecycle import refusal_reason
from hacore.core.protocol.durations import DERIVABLE_NAMES, Timing
from hacore.core.protocol.requests import JSON
from hacore_lab.sim.cluster_state import GIB, list_parts
from hacore_lab.sim.faults.fault_actions import EXTRA_SIDS, QUICK_CHECK, Action, FaultActions
from hacore_lab.sim.simulated_host import describe_service
from hacore_lab.sim.simulator import Simulator

SETTING_VALUES: Mapping[str, Sequence[Any]] = {
    "max_restart": (0, 3),
    "crash_limit": (1, 2, 5),
    "restart_delay_s": (0.0, 5.0),
    "comment": ("a note",),
    "memory": ("", "2G", "4G", "6G"),
    "cpus": (1.0, 4.0),
    "priority": (0, 0, 5, -5),
    "rebalance_threshold": (0.1, 1.0),
    "rebalance_hold_rounds": (0, 5),
    "rebalance_margin": (0.05, 0.3),
    "hang_limit_s": (20.0, 40.0),
    "memory_ratio": (0.75, 1.5),
    "max_workers": (2, 8),
    "max_light_workers": (2, 64),
    "light_types": ("", "proc,ct,vm"),
    "exempt_mounts": ("", "/mnt/iso"),
}
"""The values to draw from, for each setting that is neither a flag nor a choice."""
NODE_SIZES_GIB = (6, 8, 12, 16)
TIMING_CHANGES: Sequence[Mapping[str, float]] = ({}, {"outage_s": 4.0}, {"pause_s": 2.0}, {"round_s": 2.5})
"""Each applies to the first timing of the run. The last one needs a bridge."""
RULE_IDS = ("first", "second", "third", "fourth")
NEW_CLUSTER_PROBABILITY = 0.7
DISK_SIDS = ("disk:a", "disk:b")
DEVICES = ("sda", "sdb")
GROUP_SID = "group:parts-with-ip"
"""A group whose configuration names its members, so the status shows them."""
REMOVAL_RETRY_S = 3.0


def draw_defaults(seed: int) -> dict[str, JSON]:
    """Return the first settings of a run: those of a new cluster, or of one that release 0.3.0 has created."""
    is_new = Random(f"{seed} defaults").random() < NEW_CLUSTER_PROBABILITY
    return dict(NEW_CLUSTER_SETTINGS) if is_new else {}


class Workload(FaultActions):
    """Adds the kinds that change the configuration. Their changes last until :meth:`end_lasting_faults`."""

    active_kinds: Sequence[str] = ()
    phase_end_s = 0.0
    _is_configured = False

    def __init__(self, sim: Simulator) -> None:
        super().__init__(sim)
        self.features: dict[str, Action] = {
            "exclusive": self._assign_device,
            "prefer": partial(self._set_rule, self._draw_preference),
            "avoid": partial(self._set_rule, self._draw_avoidance),
            "together": partial(self._set_rule, lambda sids: ResourceAffinity(sids, "positive")),
            "apart": partial(self._set_rule, lambda sids: ResourceAffinity(sids, "negative")),
            "spread": partial(self._set_rule, lambda sids: ResourceAffinity(sids, "negative", strict=False)),
            "order": partial(self._set_rule, self._draw_order),
            "requires": partial(self._set_rule, lambda sids: StartOrder(sids[:1], sids[1:], restart=True)),
            "check": self._require_check,
            "health": lambda: self._change_service(self._pick_sid(), health=QUICK_CHECK),
            "memory": self._declare_sizes,
            "balance": self._enable_rebalancing,
            "service_setting": lambda: self._change_service(self._pick_sid(), **self._draw_setting(SERVICE_SETTINGS)),
            "cluster_setting": lambda: self._change_cluster(**self._draw_setting(CLUSTER_SETTINGS)),
            "group": self._crash_member,
        }
        """The kinds that a cluster file can hold. A fault phase begins with those that it has drawn."""
        self.actions |= self.features | {
            "apply": self._apply_file,
            "restart": self._restart_service,
            "fence": lambda: self._give_command(f"fence {self._pick_node()}"),
            "reload": self._reload_node,
            "timing": self._change_timing,
            "member": self._change_members,
        }
        self._first_timing = sim.timing

    def end_lasting_faults(self) -> None:
        """Also undo the changes that could keep a service from running on each node. A new timing stays."""
        super().end_lasting_faults()
        if not self._is_configured:
            return
        sim = self.sim
        self._is_configured = False
        sim.write(MEMBERS, list(sim.nodes))
        sim.write(STATIC_STATS, {})
        sim.write(RULES, {id_: rule for id_, rule in sim.store.get(RULES).items() if id_ not in RULE_IDS})
        for sid, resource in self.resources.items():
            config = {"device": sid} if sid in DISK_SIDS else resource.config
            self.configure(sid, replace(resource, shared_storage=True, config=config))

    def reset_settings(self, **settings: JSON) -> None:
        """Replace the cluster's settings, except its timing and the required ones."""
        if timing := self.sim.store.get(SETTINGS).get("timing"):
            settings["timing"] = timing
        self.sim.write(SETTINGS, draw_defaults(self.sim.seed) | settings | self.sim.required_settings)

    def _write(self, key: str, value: JSON) -> None:
        self._is_configured = self.has_lasting_faults = True
        self.sim.write(key, value)

    def _try_to_write(self, key: str, value: JSON) -> bool:
        """Write a document unless a command would refuse that, and return whether it was written."""
        before = self.snapshot
        try:
            check_change(before, with_documents(before, {key: value}), describe_service)
        except RefusedError:
            return False
        self._write(key, value)
        return True

    def _apply_file(self) -> str:
        """Make several changes at one moment, so that each daemon reads all of them or none."""
        kinds = [kind for kind in self.active_kinds if kind in self.features] or list(self.features)
        texts = [self.actions[kind]() for kind in self.rng.choices([*kinds, "request", "configure", "restart"], k=4)]
        return "; at once, ".join(filter(None, texts))

    # ------------------------------------------------------------------------------------------------------- rules

    def _set_rule(self, draw: Callable[[list[str]], Rule]) -> str:
        """Add or replace a rule. ``draw`` gets two services."""
        if len(sids := sorted(self.resources.keys() - EXTRA_SIDS)) <= 1:
            return ""
        id_ = self.rng.choice(RULE_IDS)
        rule = draw(self.rng.sample(sids, 2))
        rule.disable = self.rng.randrange(10) == 0
        rules = {**rules_of(self.snapshot), id_: rule}
        if compile_rules(rules, self.node_names).infeasible:
            return ""
        self._write(RULES, dump(rules))
        verb = "disables" if rule.disable else "sets"
        return f"an operator {verb} the {id_} rule: {describe_rule(rule)}"

    def _require_check(self) -> str:
        """Let two services need a node check. The checks of all such rules fail on one node, for good."""
        failing = self._pick_node()
        only_on = self.rng.choice([[], sorted({failing, self._pick_node(), self._pick_node()})])
        rule = self._set_rule(lambda sids: NodeCheck(sids, CheckOfNode("true", interval_s=2, timeout_s=1), only_on))
        for name, id_ in product(self.nodes, RULE_IDS):
            self.services.check_outcomes[name, id_] = "failed" if name == failing else "passed"
        return f"checks fail on {failing}; {rule}"

    def _draw_some(self, names: Sequence[str]) -> list[str]:
        return self.rng.sample(names, self.rng.randint(1, len(names)))

    def _draw_preference(self, sids: list[str]) -> Rule:
        nodes = {node: self.rng.randint(1, 2) for node in self._draw_some(self.node_names)}
        return NodeAffinity(self._draw_some(sids), nodes, strict=self._flip_coin())

    def _draw_avoidance(self, sids: list[str]) -> Rule:
        return NodeAvoidance(self._draw_some(sids), [self._pick_node()], strict=self._flip_coin())

    def _draw_order(self, sids: list[str]) -> Rule:
        return StartOrder(sids[:1], sids[1:], timeout_s=10.0, strict=self._flip_coin())

    # ---------------------------------------------------------------------------------------------------- settings

    def _draw_setting(self, declared: Mapping[str, SettingField]) -> dict[str, Any]:
        """Return one of the declared settings with a value. Raises KeyError if no values are known for it."""
        name, field = self.rng.choice(list(declared.items()))
        if name == "if_isolated":  # otherwise the declaration could be wrong
            self.services.undetectable.clear()
        if name == "shared_storage" and name in self.active_kinds:
            return {name: True}
        values = (False, True) if field.type is bool else list(field.setting.choices) or SETTING_VALUES[name]
        return {name: self.rng.choice(values)}

    def _change_service(self, sid: str, **changes: Any) -> str:
        resources = self.resources
        if sid not in resources:
            return ""
        resources[sid] = replace(resources[sid], **changes)
        return f"an operator sets {changes} for {sid}" if self._try_to_write(RESOURCES, dump(resources)) else ""

    def _change_cluster(self, **changes: JSON) -> str:
        self._write(SETTINGS, self.sim.store[SETTINGS].value | changes)
        return f"an operator sets {changes}"

    def _declare_sizes(self) -> str:
        """Give all nodes and services a size, and the services a priority."""
        sizes = {name: self.rng.choice(NODE_SIZES_GIB) for name in self.nodes}
        self._write(STATIC_STATS, dump(StaticStats({name: Capacity(8, size * GIB) for name, size in sizes.items()})))
        texts = [
            self._change_service(
                sid, **{name: self.rng.choice(SETTING_VALUES[name]) for name in ("memory", "priority")}
            )
            for sid in self.resources
        ]
        return "; ".join([f"the nodes have {sizes} GiB", *texts])

    def _enable_rebalancing(self) -> str:
        """Measure the usage, and let the master even out the load."""
        sim = self.sim
        if not sim.store[STATIC_STATS].value:
            sim.write(STATIC_STATS, dump(StaticStats(dict.fromkeys(sim.nodes, Capacity(8, 64 * GIB)))))
        sim.write(DYNAMIC_STATS, dump(sim.stats.dynamic_stats(self.resources, sim.services.running)))
        return self._change_cluster(rebalance=True, scheduler=self.rng.choice(["static", "dynamic"]))

    # ---------------------------------------------------------------------------------------------------- services

    def _restart_service(self) -> str:
        if (resource := self.resources.get(sid := self._pick_sid())) is None:
            return ""
        return self._change_service(sid, version=resource.version + 1, restart_version=resource.version + 1)

    def _crash_member(self) -> str:
        """Let a member of the group crash. The first time, add the group."""
        if GROUP_SID not in (resources := self.resources):
            resources[GROUP_SID] = Resource(
                self.rng.choice(self.node_names), config={"members": [*list_parts(GROUP_SID)]}
            )
            self._write(RESOURCES, dump(resources))
            return f"an operator adds {GROUP_SID}"
        return self.crash(GROUP_SID, self.rng.choice(list_parts(GROUP_SID)))

    def _assign_device(self) -> str:
        """Add a service that uses a device, or give it another one. The other such service may have that device."""
        sid = self.rng.choice(DISK_SIDS)
        device = self.rng.choice(DEVICES)
        resources = self.resources
        resource = resources.setdefault(sid, Resource(self.rng.choice(self.node_names)))
        resource.config = {"device": device}
        resource.version += 1
        if self._flip_coin():
            resource.restart_version = resource.version
        self._write(RESOURCES, dump(resources))
        return f"an operator lets {sid} on {resource.node} use {device}"

    # ------------------------------------------------------------------------------------------------------- nodes

    def _reload_node(self) -> str:
        name = self._pick_node()
        if refusal_reason(self.snapshot, name):
            return ""
        self.sim.reload(self.nodes[name])
        return f"an operator updates {name}"

    def _change_timing(self) -> str:
        change = self.rng.choice(TIMING_CHANGES)
        settings = self._first_timing.settings() | dict.fromkeys(DERIVABLE_NAMES, 0.0) | dict(change)
        self.sim.change_timing(Timing.from_settings(settings))
        return f"an operator changes the timing to {change}"

    def _change_members(self) -> str:
        """Add a node that was removed, or else retire one."""
        node_names = self.node_names
        for name in sorted(self.nodes.keys() - node_names):
            self._write(MEMBERS, [*node_names, name])
            self.nodes[name].is_defective = False
            self.sim.boot(name)
            return f"an operator adds {name}"
        return self._disable_node(self._retire_node)

    def _retire_node(self, name: str) -> str:
        node = self.nodes[name]

        def remove() -> None:
            others = [other for other in self.node_names if other != name]
            is_due = node.is_defective and self.sim.now < self.phase_end_s
            if is_due and (node.powered or not self._try_to_write(MEMBERS, others)):
                self.sim.schedule(REMOVAL_RETRY_S, remove)

        node.is_defective = True
        self.sim.shut_down(name, "shutdown")
        remove()
        return f"an operator shuts {name} down for good, and removes it when that is allowed"
