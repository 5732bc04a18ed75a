"""Translates the guests, rules, groups and settings of Proxmox VE HA."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from math import sqrt
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.service_configs import validate
from hacore.admin.importing.pve_files import (
    GUEST_DIRECTORIES,
    RULE_KINDS,
    PveFiles,
    PveOption,
    PveSection,
)
from hacore.admin.importing.remarks import Origin
from hacore.admin.importing.translation import (
    NODES_ENTRY,
    SETTINGS_ENTRY,
    Element,
    MalformedSourceError,
    Translation,
)
from hacore.core.documents.document_codec import dump
from hacore.core.documents.names import check_node, check_sid
from hacore.core.documents.node_list import PAIR_SIZE
from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rule_edits import drop_services
from hacore.core.documents.rules import NodeAffinity, NodeAvoidance, ResourceAffinity, Rule, Rules
from hacore.core.documents.settings_document import CLUSTER_SETTINGS
from hacore.core.errors import HacoreError
from hacore.core.protocol.requests import JSON

UNKNOWN_ADVICE = "hacore runs without it; look it up in Proxmox's manual, and compare docs/reference/settings.md"
HARDWARE_FENCING = (
    "hardware_fencing",
    "Proxmox's experimental hardware fencing is not imported, so only the watchdog fences",
    "run `hacore node device` for each node",
)
"""A refusal, with its code, reason and alternative."""
GENERAL_DIFFERENCES = (
    "Proxmox's own commands and web interface do not reach hacore: start, stop and move these guests with hacore.",
    "hacore never gives up on a guest that fails to start, whereas Proxmox VE HA does after max_relocate nodes.",
    "A guest with local disks waits for its failed node, even if they are replicated; see docs/proxmox.md#disks.",
    "Guests that were stopped for a reboot start elsewhere if their node is not back within timing.reboot_timeout.",
    "The maintenance of a node, and a disarmed Proxmox VE HA, are not part of the configuration, and are not imported.",
)


def translate_proxmox(paths: Sequence[Path], texts: Mapping[Path, str]) -> Translation:
    """Translate files of Proxmox VE, or directories such as /etc/pve. Raises InvalidInputError and OSError.

    ``texts`` has the files that have been read already, because a pipe can be read only once.
    """
    result = Translation("Proxmox VE HA", [*GENERAL_DIFFERENCES])
    files = _PveTranslator(result)
    files.read(paths, texts)
    files.translate_sections()
    if not files.nodes:
        text = (
            "the input does not list the nodes, so these are only the ones that rules name, and a rule that "
            "Proxmox VE HA ignores for lack of nodes may be in force. Complete the list, or import /etc/pve"
        )
        first, *_ = files.sections or files.settings.values()
        Element(Origin("list of nodes", first.origin.file, 1), result).differ("nodes_unknown", text, NODES_ENTRY)
    if len(files.nodes) == PAIR_SIZE:
        text = "hacore uses no QDevice: two nodes need a witness in store_members, or a fence device each"
        next(iter(files.nodes.values())).differ("two_nodes", text, NODES_ENTRY)
    result.nodes.sort()
    for key, option in files.settings.items():
        _translate_setting(key, option)
    if result.settings.get("rebalance"):
        factor = f"{sqrt(len(files.nodes) - 1):.2f}" if len(files.nodes) > 1 else "the square root of (nodes - 1)"
        text = (
            "hacore may move guests sooner. Its rounds are shorter than 10 s, and recent versions of Proxmox VE divide "
            f"the imbalance by its maximum; to match these versions, multiply rebalance_threshold by {factor}"
        )
        files.settings["crs.ha-auto-rebalance"].differ("rebalance", text, SETTINGS_ENTRY)
    for line in files.fence_lines:
        line.refuse(*HARDWARE_FENCING)
    return result


@contextmanager
def _locate_errors(element: Element) -> Iterator[None]:
    """Add the element's line to the errors of hacore's own validation."""
    try:
        yield
    except MalformedSourceError:
        raise
    except HacoreError as problem:
        raise element.make_error(str(problem)) from None


# ------------------------------------------------------------------------------------------------ guests and rules


class _PveTranslator(PveFiles, Struct):
    """Translates the nodes, guests, groups and rules that it has read."""

    group_members: dict[str, list[str]] = {}
    rules: dict[str, Rule] = {}
    rule_sections: dict[str, PveSection] = {}
    dropped: dict[str, list[str]] = {}
    """By id: the reasons why Proxmox VE HA ignores a rule."""

    def translate_sections(self) -> None:
        for node in self.nodes.items():
            self._add_node(*node)
        self.group_members = {each.name: [] for each in self.sections if each.kind == "group"}
        readers = dict.fromkeys(GUEST_DIRECTORIES, self._add_guest) | dict.fromkeys(RULE_KINDS, self._read_rule)
        readers["group"] = self._read_group
        for section in sorted(self.sections, key=lambda each: each.kind == "group"):  # groups need their members
            if section.kind not in readers:
                section.refuse("unknown", f"the kind {section.kind} is unknown", UNKNOWN_ADVICE)
                continue
            with _locate_errors(section):
                readers[section.kind](section)
            entry = ("services", f"{section.kind}:{section.name}") if section.kind in GUEST_DIRECTORIES else ()
            for key, option in section.options.items():
                option.refuse("unknown", f"the key {key} is unknown", UNKNOWN_ADVICE, entry)
        self._add_rules()

    def _add_node(self, name: str, element: Element) -> None:
        with _locate_errors(element):
            node = check_node(name.lower())
        if node in self.result.nodes:
            return
        self.result.nodes.append(node)
        if node != name:
            reason = f"hacore's nodes have lower-case names, so it would not find the guests of {name}"
            element.refuse("node_name", reason, f"rename the host to {node}")

    def _add_guest(self, section: PveSection) -> None:
        sid = check_sid(f"{section.kind}:{section.name}")
        validate(sid, {})
        state = section.take("state", "started").to_choice(("started", "enabled", "stopped", "disabled", "ignored"))
        values: dict[str, JSON] = {
            "state": "started" if state == "enabled" else state,
            "max_restart": section.take("max_restart", "1").to_count(),
            "failback": section.take("failback", "1").to_flag(),
            "rebalance": section.take("auto-rebalance", "1").to_flag(),
            "comment": section.take("comment", "").to_comment(),
        }
        table = {key: value for key, value in values.items() if value != SERVICE_SETTINGS[key].default}
        self.result.services[sid], entry = table, ("services", sid)
        section.accept(entry)
        if section.name in self.replicated_numbers:
            text = (
                "its disks are replicated, but it fails over only with config.recover_from_replica = true, which "
                "accepts the loss of all changes since the last replication"
            )
            section.differ("replicated", text, entry, [sid])
        node, starts_at_boot = self.locate_guest(section)
        if node:
            table["node"] = node.lower()
        else:
            text = 'the input does not show its node; add node = "NAME", or import /etc/pve'
            section.differ("node_unknown", text, entry, [sid])
        if starts_at_boot:
            tool = "qm" if section.kind == "vm" else "pct"
            text = f"run `{tool} set {shlex.quote(section.name)} --onboot 0` on {node}, or hacore refuses it"
            section.differ("onboot", text, entry, [sid])
        if limit := section.options.pop("max_relocate", None):
            text = f"hacore does not give up after {limit.to_count()} other nodes, but keeps trying all allowed ones"
            limit.differ("max_relocate", text, entry, [sid])
        group = section.take("group", "")
        if group.text in self.group_members:
            self.group_members[group.text].append(sid)
        elif group.text:
            reason = f"the input has no group {group.text}, so the guest may run on any node"
            group.refuse("group_missing", reason, "import groups.cfg, too", entry)

    def _read_rule(self, section: PveSection) -> None:
        sids, is_disabled = section.take("resources").to_list(), section.take("disable", "0").to_flag()
        default = "positive" if section.kind == "node-affinity" else None
        is_positive = section.take("affinity", default).to_choice(("positive", "negative")) == "positive"
        rule: Rule
        if section.kind == "resource-affinity":
            rule = ResourceAffinity(sids, "positive" if is_positive else "negative")
        else:
            nodes, is_strict = self._read_nodes(section), section.take("strict", "0").to_flag()
            rule = NodeAffinity(sids, nodes, is_strict) if is_positive else NodeAvoidance(sids, list(nodes), is_strict)
            if not is_positive and any(nodes.values()):
                self.dropped[section.name] = ["a negative rule must not have priorities"]
        self.rules[section.name] = replace(rule, disable=is_disabled, comment=section.take("comment", "").to_comment())
        self.rule_sections[section.name] = section

    def _read_group(self, section: PveSection) -> None:
        """Make the rule into which Proxmox VE 9 converts a group. Its ``nofailback`` overrides that of each guest."""
        id_, sids = f"ha-group-{section.name}", self.group_members[section.name]
        nodes, is_strict = self._read_nodes(section), section.take("restricted", "0").to_flag()
        has_failback, comment = not section.take("nofailback", "0").to_flag(), section.take("comment", "").to_comment()
        if not sids:
            section.accept(text="no guest of the input is in this group")
            return
        for sid in sids:
            self.result.services[sid]["failback"] = has_failback
        if converted := self.rule_sections.get(id_):
            text = f"it is replaced by group {section.name}, whose conversion Proxmox VE has not completed"
            converted.differ("rule_replaced", text, ("rules", id_), self.rules[id_].resources)
        self.rules[id_], self.rule_sections[id_] = NodeAffinity(sids, nodes, is_strict, comment=comment), section

    def _read_nodes(self, section: PveSection) -> dict[str, int]:
        option = section.take("nodes")
        priorities = option.to_priorities()
        if not self.nodes:
            for name in priorities:
                self._add_node(name, option)
        return {name.lower(): priority for name, priority in priorities.items()}

    def _add_rules(self) -> None:
        """Add the rules to the result. Those that either manager would not follow are disabled."""
        rules, nodes = self.rules, list(self.result.nodes)
        if not self.nodes:  # no rule may be disabled only because the list of nodes is incomplete
            count = max((len(rule.resources) for rule in rules.values()), default=0)
            nodes += [f"unlisted-{number}" for number in range(count)]
        for id_, reasons in (_find_dropped_rules(rules, nodes) | self.dropped).items():
            self._disable(id_, "rule_dropped", f"Proxmox VE HA ignores it: {'; '.join(reasons)}")
        for id_, section in self.rule_sections.items():
            if section.options:
                self._disable(id_, "rule_unknown", "its unknown keys may change its meaning")
            self._leave_out_missing_guests(id_, section)
            self._leave_out_missing_nodes(id_, section)
        for id_, reasons in compile_rules(rules, nodes).infeasible.items():
            self._disable(id_, "rule_infeasible", f"hacore cannot follow it: {'; '.join(reasons)}")
        for id_, rule in rules.items():
            self.result.rules[id_] = dump(rule)
            self.rule_sections[id_].accept(("rules", id_))

    def _disable(self, id_: str, code: str, reason: str) -> None:
        self.rules[id_] = rule = replace(self.rules[id_], disable=True)
        self.rule_sections[id_].differ(code, f"it is disabled, because {reason}", ("rules", id_), rule.resources)

    def _leave_out_missing_guests(self, id_: str, section: PveSection) -> None:
        """Remove the guests that resources.cfg lacks from a rule, because ``hacore apply`` would refuse it."""
        services, rule = self.result.services, self.rules[id_]
        if not (missing := [sid for sid in rule.resources if sid not in services]):
            return
        problem = f"the input does not define {', '.join(missing)}"
        if not services:
            section.differ("guest_missing", f"{problem}; import resources.cfg, too", ("rules", id_))
        elif remaining := drop_services({id_: rule}, missing):
            self.rules |= remaining
            section.differ("guest_missing", f"{problem}, so it names only the other guests", ("rules", id_))
        else:
            del self.rules[id_]
            section.refuse("guest_missing", problem, "add the guests, then run `hacore cluster rule`")

    def _leave_out_missing_nodes(self, id_: str, section: PveSection) -> None:
        """Remove the nodes that have left the cluster from a rule."""
        rule = self.rules.get(id_)
        if not isinstance(rule, NodeAffinity | NodeAvoidance) or not (missing := {*rule.nodes} - {*self.result.nodes}):
            return
        problem = f"the cluster has no node {', '.join(sorted(missing))}"
        if remaining := [node for node in rule.nodes if node not in missing]:
            nodes = {node: rule.nodes[node] for node in remaining} if isinstance(rule, NodeAffinity) else remaining
            self.rules[id_] = replace(rule, nodes=nodes)
            section.differ("node_missing", f"{problem}, so it names only the other nodes", ("rules", id_))
        else:
            del self.rules[id_]
            reason = f"{problem}, so the rule's guests may run anywhere"
            section.refuse("node_missing", reason, "write a rule with the present nodes")


def _find_dropped_rules(rules: Rules, nodes: list[str]) -> dict[str, list[str]]:
    """Return the rules that Proxmox VE HA ignores, with the reasons.

    Proxmox VE HA checks a negative node rule as a positive one for all other nodes.
    """
    enabled = {id_: rule for id_, rule in rules.items() if not rule.disable}
    dropped: dict[str, list[str]] = {}
    for id_, rule in enabled.items():
        if isinstance(rule, NodeAvoidance):
            others = [node for node in nodes if node not in rule.nodes]
            if not others:
                dropped[id_] = ["it avoids all nodes"]
            enabled[id_] = NodeAffinity(rule.resources, dict.fromkeys(others or nodes[:1], 0))
    return compile_rules(enabled, nodes, like_pve=True).infeasible | dropped


# -------------------------------------------------------------------------------------------------------- settings


def _to_fraction(option: PveOption) -> float:
    """Return a share. pve-ha-manager 5.2.0 stored fractions, and later versions store percent."""
    number = option.to_number()
    if not 0 < number < 1:
        return round(number / 100, 10)
    text = "it is read as a fraction, as by pve-ha-manager 5.2.0; if it means percent, divide it by 100"
    option.differ("fraction", text, SETTINGS_ENTRY)
    return number


def _choose(name: str) -> tuple[str, Callable[[PveOption], JSON]]:
    return name, partial(PveOption.to_choice, choices=CLUSTER_SETTINGS[name].setting.choices)


_SETTINGS: Mapping[str, tuple[str, Callable[[PveOption], JSON]]] = {
    "ha.shutdown_policy": _choose("shutdown_policy"),
    "crs.ha": _choose("scheduler"),
    "crs.ha-rebalance-on-start": ("rebalance_on_start", PveOption.to_flag),
    "crs.ha-auto-rebalance": ("rebalance", PveOption.to_flag),
    "crs.ha-auto-rebalance-threshold": ("rebalance_threshold", _to_fraction),
    "max_workers": ("max_workers", partial(PveOption.to_count, minimum=1)),
}
"""By key of datacenter.cfg: hacore's setting, and the conversion of the value."""
_REBALANCE_TUNING = {f"crs.ha-auto-rebalance-{name}" for name in ("method", "margin", "hold-duration")}


def _translate_setting(key: str, option: PveOption) -> None:
    if key in _SETTINGS:
        name, convert = _SETTINGS[key]
        option.result.settings[name] = convert(option)
        option.accept(SETTINGS_ENTRY)
        if name == "scheduler" and option.text != "basic":
            text = "hacore starts a guest only on a node with enough memory; to overcommit, raise memory_ratio"
            option.differ("memory_limit", text, SETTINGS_ENTRY)
    elif key in _REBALANCE_TUNING:
        text = "hacore makes the move that evens out the load most, if it gains 10 % and the imbalance lasts 3 rounds"
        option.differ("rebalance", text, SETTINGS_ENTRY)
    elif "." in key:
        option.refuse("unknown", f"the key {key} is unknown", UNKNOWN_ADVICE)
    elif key != "fencing":
        option.accept(text="it is no setting of the HA manager, and remains in force")
    elif option.to_choice(("watchdog", "hardware", "both")) == "watchdog":
        option.accept(text="hacore always uses a watchdog")
    else:
        option.refuse(*HARDWARE_FENCING)
