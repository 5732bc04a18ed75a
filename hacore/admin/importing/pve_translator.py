"""Translates the guests, rules, groups and settings of Proxmox VE HA."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from math import sqrt
from pathlib import Path

from msgspec.structs import replace

from hacore.admin.api.service_configs import validate
from hacore.admin.importing.pve_files import (
    GUEST_DIRECTORIES,
    RULE_KINDS,
    PveFiles,
    PveOption,
    PveSection,
    make_error,
    read_pve_files,
)
from hacore.admin.importing.translation import MalformedSourceError, Origin, Translation
from hacore.core.documents.rules import (
    NodeAffinity,
    NodeAvoidance,
    ResourceAffinity,
    Rule,
    Rules,
    compile_rules,
    drop_services,
)
from hacore.core.documents.schema import CLUSTER_SETTINGS, PAIR_SIZE, SERVICE_SETTINGS, check_node, check_sid, dump
from hacore.core.errors import HacoreError
from hacore.core.protocol.requests import JSON

GENERAL_DIFFERENCES = (
    "Proxmox's own commands and web interface do not reach hacore: start, stop and move these guests with hacore.",
    "hacore never gives up on a guest that fails to start, whereas Proxmox VE HA does after max_relocate nodes.",
    "A guest with local disks waits for its failed node, even if they are replicated; see docs/howto/proxmox.md.",
    "Guests that were stopped for a reboot start elsewhere if their node is not back within timing.reboot_timeout.",
    "The maintenance of a node, and a disarmed Proxmox VE HA, are not part of the configuration, and are not imported.",
)
_SETTINGS_ENTRY = ("settings",)


def translate_proxmox(paths: Sequence[Path], contents: Mapping[Path, bytes] | None = None) -> Translation:
    """Translate files of Proxmox VE, or directories such as /etc/pve. Raises MalformedSourceError.

    ``contents`` has the files that have been read already, because a pipe can be read only once.
    """
    files = read_pve_files(paths, contents or {})
    result = _SectionTranslator(files).translate()
    for key, option in files.settings.items():
        _translate_setting(result, key, option)
    if result.settings.get("rebalance"):
        _compare_rebalancing(result, files.settings["crs.ha-auto-rebalance"].origin, len(files.nodes))
    for origin in files.fence_lines:
        _refuse_hardware_fencing(result, origin)
    return result


@contextmanager
def _locate_errors(origin: Origin) -> Iterator[None]:
    """Add the element's line to the errors of hacore's own validation."""
    try:
        yield
    except MalformedSourceError:
        raise
    except HacoreError as problem:
        raise make_error(origin, str(problem)) from None


def _refuse_unknown(result: Translation, origin: Origin) -> None:
    alternative = "look it up in Proxmox's manual, and compare docs/reference/settings.md"
    result.refuse(origin, "unknown", "its meaning is unknown", alternative)


# ------------------------------------------------------------------------------------------------ guests and rules


class _SectionTranslator:
    """Translates the nodes, guests, groups and rules."""

    def __init__(self, files: PveFiles) -> None:
        self._files = files
        self._result = Translation("Proxmox VE HA", general_differences=list(GENERAL_DIFFERENCES))
        self._group_members: dict[str, list[str]] = {each.name: [] for each in files.sections if each.kind == "group"}
        self._rules: dict[str, Rule] = {}
        self._rule_sections: dict[str, PveSection] = {}
        self._dropped: dict[str, list[str]] = {}
        """By id: the reasons why Proxmox VE HA ignores a rule."""

    def translate(self) -> Translation:
        result, sections = self._result, self._files.sections
        for name, origin in self._files.nodes.items():
            self._add_node(name, origin)
        readers = dict.fromkeys(GUEST_DIRECTORIES, self._add_guest) | dict.fromkeys(RULE_KINDS, self._read_rule)
        readers["group"] = self._read_group
        for section in sorted(sections, key=lambda each: each.kind == "group"):  # groups need their members
            if section.kind not in readers:
                _refuse_unknown(result, section.origin)
                continue
            with _locate_errors(section.origin):
                readers[section.kind](section)
            for option in section.options.values():
                _refuse_unknown(result, option.origin)
        self._add_rules()
        origins = [section.origin for section in sections] + [each.origin for each in self._files.settings.values()]
        if origins and not self._files.nodes:
            text = (
                "the input does not list the nodes, so these are only the ones that rules name, and a rule that "
                "Proxmox VE HA ignores for lack of nodes may be in force. Complete the list, or import /etc/pve"
            )
            result.differ(Origin("list of nodes", origins[0].file, 1), ("nodes",), "nodes_unknown", text)
        if len(self._files.nodes) == PAIR_SIZE:
            text = "hacore uses no QDevice: two nodes need a witness in store_members, or a fence device each"
            result.differ(next(iter(self._files.nodes.values())), ("nodes",), "two_nodes", text)
        result.nodes.sort()
        return result

    def _add_node(self, name: str, origin: Origin) -> None:
        with _locate_errors(origin):
            node = check_node(name.lower())
        if node in self._result.nodes:
            return
        self._result.nodes.append(node)
        if node != name:
            reason = f"hacore's nodes have lower-case names, so it would not find the guests of {name}"
            self._result.refuse(origin, "node_name", reason, f"rename the host to {node}")

    def _add_guest(self, section: PveSection) -> None:
        result, sid = self._result, check_sid(f"{section.kind}:{section.name}")
        validate(sid, {})
        state = section.take("state", "started").to_choice(("started", "enabled", "stopped", "disabled", "ignored"))
        values: dict[str, JSON] = {
            "state": "started" if state == "enabled" else state,
            "max_restart": section.take("max_restart", "1").to_count(),
            "failback": section.take("failback", "1").to_flag(),
            "rebalance": section.take("auto-rebalance", "1").to_flag(),
            "comment": section.take("comment", "").to_comment(),
        }
        result.services[sid] = {key: value for key, value in values.items() if value != SERVICE_SETTINGS[key].default}
        result.accept(section.origin, ("services", sid))
        self._locate_guest(sid, section)
        if limit := section.options.pop("max_relocate", None):
            text = f"hacore does not give up after {limit.to_count()} other nodes, but keeps trying all allowed ones"
            result.differ(limit.origin, ("services", sid), "max_relocate", text, [sid])
        group = section.take("group", "")
        if group.text in self._group_members:
            self._group_members[group.text].append(sid)
        elif group.text:
            reason = f"the input has no group {group.text}, so the guest may run on any node"
            result.refuse(group.origin, "group_missing", reason, "import groups.cfg, too")

    def _locate_guest(self, sid: str, section: PveSection) -> None:
        """Set the guest's node, and state what keeps hacore from starting the guest there or elsewhere."""
        differ = partial(self._result.differ, section.origin, ("services", sid), services=[sid])
        if section.name in self._files.replicated_numbers:
            differ(
                "replicated",
                "its disks are replicated, but it fails over only with config.recover_from_replica = true, which "
                "accepts the loss of all changes since the last replication",
            )
        if not (guest := self._files.guests.get(sid)):
            differ("node_unknown", 'the input does not show its node; add node = "NAME", or import /etc/pve')
            return
        self._result.services[sid]["node"] = guest.node.lower()
        if guest.starts_at_boot:
            tool = "qm" if section.kind == "vm" else "pct"
            differ("onboot", f"run `{tool} set {section.name} --onboot 0` on {guest.node}, or hacore refuses it")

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
                self._dropped[section.name] = ["a negative rule must not have priorities"]
        self._keep_rule(section.name, section, replace(rule, disable=is_disabled))

    def _read_group(self, section: PveSection) -> None:
        """Make the rule into which Proxmox VE 9 converts a group. Its ``nofailback`` overrides that of each guest."""
        id_, sids = f"ha-group-{section.name}", self._group_members[section.name]
        nodes, is_strict = self._read_nodes(section), section.take("restricted", "0").to_flag()
        has_failback = not section.take("nofailback", "0").to_flag()
        for sid in sids:
            self._result.services[sid]["failback"] = has_failback
        if not sids:
            section.take("comment", "")
            self._result.accept(section.origin, text="no guest of the input is in this group")
            return
        if converted := self._rule_sections.get(id_):
            text = f"it is replaced by group {section.name}, whose conversion Proxmox VE has not completed"
            self._result.differ(converted.origin, ("rules", id_), "rule_replaced", text, self._rules[id_].resources)
        self._keep_rule(id_, section, NodeAffinity(sids, nodes, is_strict))

    def _read_nodes(self, section: PveSection) -> dict[str, int]:
        option = section.take("nodes")
        priorities = option.to_priorities()
        if not self._files.nodes:
            for name in priorities:
                self._add_node(name, option.origin)
        return {name.lower(): priority for name, priority in priorities.items()}

    def _keep_rule(self, id_: str, section: PveSection, rule: Rule) -> None:
        self._rules[id_] = replace(rule, comment=section.take("comment", "").to_comment())
        self._rule_sections[id_] = section

    def _add_rules(self) -> None:
        """Add the rules to the result. Those that either manager would not follow are disabled."""
        nodes = list(self._result.nodes)
        if not self._files.nodes:  # no rule may be disabled only because the list of nodes is incomplete
            count = max((len(rule.resources) for rule in self._rules.values()), default=0)
            nodes += [f"unlisted-{number}" for number in range(count)]
        for id_, reasons in (_find_dropped_rules(self._rules, nodes) | self._dropped).items():
            self._disable(id_, "rule_dropped", f"Proxmox VE HA ignores it: {'; '.join(reasons)}")
        for id_, section in self._rule_sections.items():
            if section.options:
                self._disable(id_, "rule_unknown", "its unknown keys may change its meaning")
            self._leave_out_missing_guests(id_)
            self._leave_out_missing_nodes(id_)
        for id_, reasons in compile_rules(self._rules, nodes).infeasible.items():
            self._disable(id_, "rule_infeasible", f"hacore cannot follow it: {'; '.join(reasons)}")
        for id_, rule in self._rules.items():
            self._result.rules[id_] = dump(rule)
            self._result.accept(self._rule_sections[id_].origin, ("rules", id_))

    def _disable(self, id_: str, code: str, reason: str) -> None:
        rule, origin = self._rules[id_], self._rule_sections[id_].origin
        self._rules[id_] = replace(rule, disable=True)
        self._result.differ(origin, ("rules", id_), code, f"it is disabled, because {reason}", rule.resources)

    def _leave_out_missing_guests(self, id_: str) -> None:
        """Remove the guests that resources.cfg lacks from a rule, because ``hacore apply`` would refuse it."""
        result, rule, origin = self._result, self._rules[id_], self._rule_sections[id_].origin
        if not (missing := [sid for sid in rule.resources if sid not in result.services]):
            return
        problem = f"the input does not define {', '.join(missing)}"
        if not result.services:
            result.differ(origin, ("rules", id_), "guest_missing", f"{problem}; import resources.cfg, too")
        elif remaining := drop_services({id_: rule}, missing):
            self._rules |= remaining
            result.differ(origin, ("rules", id_), "guest_missing", f"{problem}, so it names only the other guests")
        else:
            del self._rules[id_]
            result.refuse(origin, "guest_missing", problem, "add the guests, then run `hacore cluster rule`")

    def _leave_out_missing_nodes(self, id_: str) -> None:
        """Remove the nodes that have left the cluster from a rule."""
        result, rule, origin = self._result, self._rules.get(id_), self._rule_sections[id_].origin
        if not isinstance(rule, NodeAffinity | NodeAvoidance) or {*rule.nodes} <= {*result.nodes}:
            return
        remaining = [node for node in rule.nodes if node in result.nodes]
        problem = f"the cluster has no node {', '.join(sorted({*rule.nodes} - {*remaining}))}"
        if not remaining:
            del self._rules[id_]
            reason = f"{problem}, so the rule's guests may run anywhere"
            result.refuse(origin, "node_missing", reason, "write a rule with the present nodes")
            return
        nodes = {node: rule.nodes[node] for node in remaining} if isinstance(rule, NodeAffinity) else remaining
        self._rules[id_] = replace(rule, nodes=nodes)
        result.differ(origin, ("rules", id_), "node_missing", f"{problem}, so it names only the other nodes")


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


def _is_former_fraction(option: PveOption) -> bool:
    """Whether a share is below 1. pve-ha-manager 5.2.0 stored fractions, and later versions store percent."""
    return 0 < option.to_number() < 1


def _to_fraction(option: PveOption) -> float:
    return option.to_number() if _is_former_fraction(option) else round(option.to_number() / 100, 10)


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


def _translate_setting(result: Translation, key: str, option: PveOption) -> None:
    origin = option.origin
    if key in _SETTINGS:
        name, convert = _SETTINGS[key]
        result.settings[name] = convert(option)
        result.accept(origin, _SETTINGS_ENTRY)
        if convert is _to_fraction and _is_former_fraction(option):
            text = "it is read as a fraction, as by pve-ha-manager 5.2.0; if it means percent, divide it by 100"
            result.differ(origin, _SETTINGS_ENTRY, "fraction", text)
        if name == "scheduler" and option.text != "basic":
            text = "hacore starts a guest only on a node with enough memory; to overcommit, raise memory_ratio"
            result.differ(origin, _SETTINGS_ENTRY, "memory_limit", text)
    elif key in _REBALANCE_TUNING:
        text = "hacore makes the move that evens out the load most, if it gains 10 % and the imbalance lasts 3 rounds"
        result.differ(origin, _SETTINGS_ENTRY, "rebalance", text)
    elif "." in key:
        _refuse_unknown(result, origin)
    elif key != "fencing":
        result.accept(origin, text="it is no setting of the HA manager, and remains in force")
    elif option.to_choice(("watchdog", "hardware", "both")) == "watchdog":
        result.accept(origin, text="hacore always uses a watchdog")
    else:
        _refuse_hardware_fencing(result, origin)


def _compare_rebalancing(result: Translation, origin: Origin, node_count: int) -> None:
    factor = f"{sqrt(node_count - 1):.2f}" if node_count > 1 else "the square root of (nodes - 1)"
    text = (
        "hacore may move guests sooner. Its rounds are shorter than 10 s, and recent versions of Proxmox VE divide the "
        f"imbalance by its maximum; to match these versions, multiply rebalance_threshold by {factor}"
    )
    result.differ(origin, _SETTINGS_ENTRY, "rebalance", text)


def _refuse_hardware_fencing(result: Translation, origin: Origin) -> None:
    reason = "Proxmox's experimental hardware fencing is not imported, so only the watchdog fences"
    result.refuse(origin, "hardware_fencing", reason, "run `hacore node device` for each node")
