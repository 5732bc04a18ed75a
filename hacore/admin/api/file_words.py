"""Translates services and rules between the stored format and the words of the cluster file and of the options.

stored                                            in the file
config.command, config.stop_timeout_s = 30        command, stop_timeout = "30s"
config.db.agent, member_health.db.interval_s      db.agent, db.health.interval
config."+ip" = ["10.0.0.50/24"]                   ip = "10.0.0.50/24"
state = "disabled" or "ignored"                   state = "stopped" or "unmanaged"
the rule with the id proc:app/requires            requires, in the table of proc:app
type, resources, nodes, affinity, restart         services, prefer, avoid, together, apart, requires
a rule of the type node-check                     a table in every_node, and needs in the tables of its services
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any

import msgspec
from msgspec.structs import replace

from hacore.admin.api.arguments import check_node_names
from hacore.admin.api.attachment_keys import list_free_keys, show_attachments, store_attachments
from hacore.admin.explain.vocabulary import REQUEST_WORDS
from hacore.core.documents.attachments import drop_attachments
from hacore.core.documents.checks import Check
from hacore.core.documents.document_codec import dump
from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.documents.rules import UNIT_TYPES, CheckOfNode, NodeCheck, Rule
from hacore.core.documents.secret_masks import mask_secrets
from hacore.core.documents.time_units import format_duration
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON
from hacore.spelling import suggest_closest

STATE_MEANINGS = {
    "started": "runs, and is started on another node if its node fails",
    "stopped": "does not run",
    "unmanaged": "is neither monitored, started, stopped nor recovered",
}
STORED_STATES = {"started": "started", "stopped": "stopped", "unmanaged": "ignored"}
"""The states that an operator can request, and how each is stored."""
OWN_RULES = {
    "prefer": "Run on the first of these nodes that can take it, or else on any other.",
    "only_on": "Run on the first of these nodes that can take it, and on no other.",
    "avoid": "Run on these nodes only if no other one can take it.",
    "never_on": "Never run on these nodes.",
    "requires": "Start when these services run, and stop and restart with them.",
    "after": "Start when these services run, or else after 5 minutes.",
    "together": "Run on the same node as these services.",
    "apart": "Run this service and these, each on a different node.",
}
"""The rules that can stand in the table of a service, and their meanings. The value of each is a list."""
NODE_RULES = ("prefer", "only_on", "avoid", "never_on")
"""Those that list nodes. The others list services."""
_STRICT_RULES = {"only_on": "prefer", "never_on": "avoid"}
RULE_KINDS = ("prefer", "avoid", "together", "apart", "after", "requires")
"""The table of a rule has exactly one of these keys."""
NEEDS = "needs"
NEEDS_HELP = "Run only on nodes on which these entries of every_node work."
EVERY_NODE_DEFAULTS = {"interval_s": 2.0, "retries": 2}
"""Where the defaults of an entry of every_node differ from those of its stored check, which 0.3.0 has fixed."""
_RULE_DETAILS = ("strict", "timeout_s", "disable", "comment")
_COMMON_FIELDS = ("node", *SERVICE_SETTINGS, "health", "holds", NEEDS, *OWN_RULES)
COMMON_KEYS = tuple(name.removesuffix("_s") for name in _COMMON_FIELDS)
"""The keys of a service that do not belong to its type."""

# ------------------------------------------------------------------------------------------------------- durations


def list_type_fields(sid: str) -> dict[str, Any]:
    """Return the declared type of each setting of a service's type, by stored name. Durations end in ``_s``."""
    from hacore.core.operations.driver import ServiceError
    from hacore.services.registry import find_driver

    kinds: dict[str, Any] = {"stop_timeout_s": float}
    with suppress(ServiceError):  # the validation of the service reports an unknown type
        for form in find_driver(sid).settings:
            kinds |= form.list_types()
    return kinds


def _show_durations(table: JSON, fields: Collection[str] = Check.__struct_fields__) -> JSON:
    """Return the table with units in place of the seconds in these fields. An invalid value stays as it is."""
    if not isinstance(table, dict):
        return table
    shown = {}
    for name, value in table.items():
        if name.endswith("_s") and name in fields and isinstance(value, int | float):
            shown[name.removesuffix("_s")] = format_duration(value)
        else:
            shown[name] = value
    return shown


# -------------------------------------------------------------------------------------------------------- services


def list_member_keys(sid: str, table: Mapping[str, JSON]) -> dict[str, str]:
    """Return the members of a group by the key of their settings: the name, or the whole id if the name is taken."""
    members = table.get("members")
    if not sid.startswith("group:") or not isinstance(members, list):
        return {}
    names = {str(member): str(member).partition(":")[2] for member in members}
    taken = {*COMMON_KEYS, *_COMMON_FIELDS}
    return {member if name in taken else name: member for member, name in names.items()}


def drop_empty_tables(table: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the settings of a type without empty tables, which have no effect."""
    inner = {key: drop_empty_tables(value) if isinstance(value, dict) else value for key, value in table.items()}
    return {key: value for key, value in inner.items() if value != {}}


def show_service(sid: str, stored: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the table of a service, without its rules."""
    config = stored.get("config", {})
    if members := list_member_keys(sid, config):
        table = {"members": config["members"]}
        for key, member in members.items():
            name = member.partition(":")[2]
            table[key] = _show_part(member, config.get(name, {}), stored.get("member_health", {}).get(name, {}))
    else:
        table = _show_part(sid, drop_attachments(config), {})
        # A plug-in may have a setting with the name of a common key. That one stands below the service's id.
        table[sid] = {key: table.pop(key) for key in COMMON_KEYS if key in table}
    table |= show_attachments(sid, config)
    common = _show_durations({name: stored[name] for name in _COMMON_FIELDS if name in stored}, SERVICE_SETTINGS)
    if "state" in common:
        common["state"] = REQUEST_WORDS.get(common["state"], common["state"])
    return drop_empty_tables({**table, **common, "health": _show_durations(stored.get("health", {}))})


def _show_part(sid: str, config: JSON, check: JSON) -> JSON:
    table = _show_durations(config, list_type_fields(sid))
    return {**table, "health": _show_durations(check)} if check and isinstance(table, dict) else table


def store_service(sid: str, table: Mapping[str, JSON]) -> dict[str, JSON]:
    """Undo :func:`show_service` for a result of ``read_service``."""
    stored = {key: value for key, value in table.items() if key in _COMMON_FIELDS and key not in {NEEDS, *OWN_RULES}}
    config = {key: value for key, value in table.items() if key not in _COMMON_FIELDS}
    attachments = {key: config.pop(key) for key in list_free_keys(sid, table) if key in config}
    config = store_attachments(sid, config, attachments)
    config |= config.pop(sid, {})
    checks = {}
    for key, member in list_member_keys(sid, table).items():
        name, settings = member.partition(":")[2], config.pop(key)
        if check := settings.pop("health", {}):
            checks[name] = check
        if settings:
            config[name] = settings
    return stored | {"state": STORED_STATES[table.get("state", "started")], "config": config, "member_health": checks}


def mask_entry(entry: JSON) -> JSON:
    """Mask the secrets of an entry, but not the names of nodes and services in its rules."""
    if not isinstance(entry, dict):
        return mask_secrets(entry)
    return mask_secrets(entry) | {key: entry[key] for key in ("services", NEEDS, *OWN_RULES) if key in entry}


# ----------------------------------------------------------------------------------------------------------- rules


def _rank(nodes: list[str]) -> dict[str, int]:
    """Return the priorities of nodes, of which the first is preferred."""
    return {node: len(nodes) - position for position, node in enumerate(nodes, 1)}


def show_rule(stored: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the table of a rule."""
    table, is_strict = {"services": stored["resources"]}, stored.get("strict", False)
    match stored["type"]:
        case "node-affinity":
            order = sorted(stored["nodes"], key=stored["nodes"].get, reverse=True)
            table |= {"prefer": order if _rank(order) == stored["nodes"] else stored["nodes"], "strict": is_strict}
        case "node-avoidance":
            table |= {"avoid": stored["nodes"], "strict": is_strict}
        case "resource-affinity":
            kind = "together" if stored["affinity"] == "positive" else "apart"
            table |= {kind: True, "if_possible": not stored.get("strict", True)}
        case "node-check":
            table |= show_every_node(stored)
        case _:
            table |= {"requires": stored["after"]} if stored.get("restart") else {"after": stored["after"]}
            table["strict"] = is_strict and "after" in table
            if "timeout_s" in stored and not table["strict"]:
                table["timeout"] = format_duration(stored["timeout_s"])
    table |= {key: stored.get(key) for key in ("disable", "comment")}
    return {key: value for key, value in table.items() if value}


def store_rule(table: Mapping[str, JSON]) -> Rule:
    """Undo :func:`show_rule` for a result of ``read_table``. Raises InvalidInputError."""
    kind = _find_kind(table)
    value, stored = table[kind], {key: table[key] for key in _RULE_DETAILS if table.get(key) is not None}
    match kind:
        case "prefer":
            check_node_names([*value])
            stored |= {"type": "node-affinity", "nodes": value if isinstance(value, dict) else _rank(value)}
        case "avoid":
            stored |= {"type": "node-avoidance", "nodes": value}
        case "together" | "apart":
            affinity = "positive" if kind == "together" else "negative"
            stored |= {"type": "resource-affinity", "affinity": affinity, "strict": not table.get("if_possible")}
        case _:
            stored |= {"type": "start-order", "after": value, "restart": kind == "requires"}
    try:
        rule: Rule = msgspec.convert({**stored, "resources": table["services"]}, Rule)
    except msgspec.ValidationError as problem:
        raise InvalidInputError(str(problem).partition(" - at `$")[0]) from None
    return rule


def _find_kind(table: Mapping[str, JSON]) -> str:
    """Return which of RULE_KINDS a rule has. Raises InvalidInputError if its keys contradict each other."""
    kinds = [kind for kind in RULE_KINDS if table.get(kind)]
    if len(kinds) != 1:
        raise InvalidInputError(f"a rule needs exactly one of {', '.join(RULE_KINDS)}")
    (kind,) = kinds
    if table.get("if_possible") and kind != "apart":
        raise InvalidInputError("only apart can be limited to if possible; leave that out")
    if table.get("strict") and kind in {"together", "apart"}:
        raise InvalidInputError("strict applies only to prefer, avoid and after; leave it out")
    has_timeout = kind == "requires" or (kind == "after" and not table.get("strict"))
    if table.get("timeout_s") is not None and not has_timeout:
        raise InvalidInputError("timeout applies only to requires, and to after without strict; leave it out")
    return kind


def name_own_rule(sid: str, key: str) -> str:
    """Return the id of the rule that a key of a service stands for."""
    return f"{sid}/{key}"


def store_own_rule(sid: str, key: str, names: list[str]) -> Rule:
    """Return the rule that a key of a service stands for. Raises InvalidInputError."""
    if key in {"together", "apart"}:
        return store_rule({"services": [sid, *names], key: True})
    return store_rule({"services": [sid], _STRICT_RULES.get(key, key): names, "strict": key in _STRICT_RULES})


def show_own_rules(sid: str, rules: Mapping[str, Rule]) -> dict[str, list[str]]:
    """Return the keys for the rules of a service. A rule with further details needs a table of its own."""
    shown = {}
    for key in OWN_RULES:
        if rule := rules.get(name_own_rule(sid, key)):
            names = show_rule(dump(rule)).get(_STRICT_RULES.get(key, key))
            names = rule.resources[1:] if names is True else names
            with suppress(InvalidInputError):
                if isinstance(names, list) and store_own_rule(sid, key, names) == rule:
                    shown[key] = names
    return shown


def change_own_rules(rules: dict[str, Rule], sid: str, changes: Mapping[str, JSON]) -> None:
    """Set the rules for ``needs`` and the keys of OWN_RULES that ``changes`` has. An empty list removes a rule."""
    if NEEDS in changes:
        change_needs(rules, sid, changes[NEEDS])
    for key in OWN_RULES:
        if changes.get(key):
            rules[name_own_rule(sid, key)] = store_own_rule(sid, key, changes[key])
        elif key in changes:
            rules.pop(name_own_rule(sid, key), None)


def drop_own_rules(rules: Mapping[str, Rule], sids: Collection[str]) -> dict[str, Rule]:
    """Return the rules without those that stand in the tables of these services."""
    own = {name_own_rule(sid, key) for sid in sids for key in show_own_rules(sid, rules)}
    return {id_: rule for id_, rule in rules.items() if id_ not in own}


# ------------------------------------------------------------------------------------------------------ every_node


def show_every_node(stored: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the table in every_node for a rule of the type node-check."""
    defaults = msgspec.structs.asdict(CheckOfNode("true"))
    check = {name: defaults[name] for name in EVERY_NODE_DEFAULTS} | stored["check"]
    unit = check.pop("unit", "")
    health = {name: value for name, value in check.items() if value != EVERY_NODE_DEFAULTS.get(name)}
    table = {"unit": unit, "only_on": stored.get("nodes"), "health": _show_durations(health)}
    table |= {key: stored.get(key) for key in ("disable", "comment")}
    return {key: value for key, value in table.items() if value}


def store_every_node(table: Mapping[str, JSON]) -> NodeCheck:
    """Undo :func:`show_every_node` for a result of ``read_table``. Raises InvalidInputError."""
    unit = table.get("unit", "")
    if unit and unit.rpartition(".")[2] not in UNIT_TYPES:
        unit += ".service"
    if "only_on" in table:
        check_node_names(table["only_on"])
    check = CheckOfNode(unit=unit, **(EVERY_NODE_DEFAULTS | table.get("health", {})))
    details = {key: table[key] for key in ("disable", "comment") if key in table}
    return NodeCheck([], check, table.get("only_on", []), **details)


def select_every_node(rules: Mapping[str, Rule]) -> dict[str, NodeCheck]:
    """Return the entries of every_node, also the disabled ones, sorted by name."""
    return {name: rule for name, rule in sorted(rules.items()) if isinstance(rule, NodeCheck)}


def show_needs(sid: str, entries: Mapping[str, NodeCheck]) -> dict[str, list[str]]:
    """Return the key ``needs`` of a service, if it needs any of these entries of every_node."""
    names = [name for name, entry in entries.items() if sid in entry.resources]
    return {NEEDS: names} if names else {}


def change_needs(rules: dict[str, Rule], sid: str, names: Collection[str]) -> None:
    """Let the service need these entries of every_node, and no others. Raises InvalidInputError for an unknown one."""
    entries = select_every_node(rules)
    for name in sorted({*names}.difference(entries)):
        advice = suggest_closest(name, entries, f"define it as [every_node.{name}], with `hacore edit` or in the file")
        if ":" in name:
            advice = "for another service, write requires"
        raise InvalidInputError(f"every_node has no {name}; {advice}")
    for name, entry in entries.items():
        if name not in names:
            rules[name] = replace(entry, resources=[other for other in entry.resources if other != sid])
        elif sid not in entry.resources:
            rules[name] = replace(entry, resources=[*entry.resources, sid])
