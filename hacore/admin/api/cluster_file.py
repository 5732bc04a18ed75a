"""Reads the cluster file: services, rules, fence devices and settings in TOML. See docs/services.md#the-cluster-file.

The daemons leave out what they cannot read. A file is written by a person, so here every mistake is an error.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.arguments import check_new_sid, check_node_names, suggest_name
from hacore.admin.api.cluster_settings import parse_setting
from hacore.admin.api.file_keys import DEVICE_KEYS, EVERY_NODE_KEYS, FILE_KEYS, RULE_KEYS, read_service, read_table
from hacore.admin.api.file_text import FileText, Mistakes
from hacore.admin.api.file_words import (
    COMMON_KEYS,
    NEEDS,
    OWN_RULES,
    change_needs,
    name_own_rule,
    select_every_node,
    store_every_node,
    store_own_rule,
    store_rule,
    store_service,
)
from hacore.admin.api.service_configs import validate
from hacore.core.documents.memory_sizes import parse_memory
from hacore.core.documents.migrations import migrate_file
from hacore.core.documents.redaction import find_masks
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import CheckOfNode, NodeCheck, ResourceAffinity, Rule
from hacore.core.documents.secret_masks import MASK
from hacore.core.documents.settings_document import FenceDevice
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON
from hacore.linux.user_files import shorten_message
from hacore.node.config.toml_text import NestingError, parse_toml
from hacore.node.stores.encoding import encode_value
from hacore.spelling import suggest_closest

_QUOTES_ADVICE = '; texts and the names of services need quotes, as in "30s" and [services."proc:web"]'
_INDEPENDENT_KEYS = {*COMMON_KEYS} - {"state", "holds"}
"""A service with a mistake in one of these keys can still be compared with the others."""


class ClusterFile(Struct):
    """The configuration of a cluster, as far as a file has no mistakes."""

    nodes: list[str] = []
    store_members: list[str] | None = None
    """The machines of which a majority must run, for ``hacore plan failures``. None stands for the nodes."""
    settings: dict[str, Any] = {}
    """By name, such as ``timing.outage``."""
    services: dict[str, Resource] = {}
    """The node of a service is "" if the file leaves it open."""
    rules: dict[str, Rule] = {}
    """Also those that stand in the tables of services, and the entries of every_node."""
    needs: dict[str, list[str]] = {}
    """By service: the entries of every_node that it needs. They need not be in this file."""
    fence_devices: dict[str, list[list[FenceDevice]]] = {}
    """As in ``Settings.fencing``."""
    node_memory: dict[str, str] = {}
    """The memory of each node, for ``hacore plan failures``."""


def read_cluster_file(path: Path) -> ClusterFile:
    """Return the content of a file. The names in its rules are not checked. Raises InvalidInputError."""
    source = FileText.read(path)
    with Mistakes(source) as mistakes:
        return parse_tables(read_tables(source), mistakes)


def read_tables(source: FileText) -> dict[str, JSON]:
    """Return the unchecked tables of a file. Raises InvalidInputError."""
    try:
        raw = parse_toml(source.text)
    except NestingError as problem:
        raise InvalidInputError(f"{source.name}: {problem}") from None
    except ValueError as problem:
        advice = _QUOTES_ADVICE if str(problem).startswith(("Expected", "Invalid value")) else ""
        raise InvalidInputError(shorten_message(f"{source.name} is not valid TOML: {problem}{advice}")) from None
    if not raw:  # with --prune, a failed export would otherwise remove everything
        raise InvalidInputError(f"{source.name} is empty; `hacore export` prints a file to begin with")
    return migrate_file(raw)


def parse_tables(raw: Mapping[str, JSON], mistakes: Mistakes) -> ClusterFile:
    """Return the valid parts of a file's tables, and record the mistakes in the others.

    The checks of the change as a whole then find further mistakes, but none that only follow from these: an invalid
    service is returned as an unmanaged one without settings, and an invalid rule as a disabled one.
    """
    tables, file = read_table(raw, FILE_KEYS, mistakes), ClusterFile()
    for key in ("nodes", "store_members"):
        if key in tables:
            with mistakes.at(key):
                check_node_names(tables[key])
                setattr(file, key, tables[key])
    readers: dict[str, Callable[..., None]] = {
        "settings": _read_setting,
        "services": _read_service,
        "every_node": _read_every_node,
        "rules": _read_rule,
        "fence_devices": _read_devices,
        "node_memory": _read_memory,
    }
    for section, read_entry in readers.items():
        for name, entry in tables.get(section, {}).items():
            is_storable = _check_values(entry, mistakes, section, name)
            if is_storable and section in {"services", "rules"} and isinstance(entry, dict):
                _check_types(entry, tables.get("services", ()), mistakes, section, name)
            if is_storable or section == "services":
                with mistakes.at(section, name):
                    read_entry(file, name, entry if is_storable else {}, mistakes)
    for name, entry in select_every_node(file.rules).items():
        file.rules[name] = replace(entry, resources=[sid for sid, names in file.needs.items() if name in names])
    return file


def _check_values(entry: JSON, mistakes: Mistakes, *place: str) -> bool:
    """Return whether an entry has neither a mask nor a value that cannot be stored."""
    with mistakes.at(*place):
        encode_value("value", entry)  # TOML also has dates, NaN and NUL
        for masked in find_masks(entry, *place):
            alternative = "" if masked[-1] in {"command", "http"} else ', or { file = "/PATH" }'
            mistakes.add(f"{MASK} stands for a hidden value; write the value{alternative}", *masked)
    if mistakes.list_wrong_keys(*place):
        mistakes.unread.add(place)
    return place not in mistakes.unread


def _check_types(table: Mapping[str, JSON], sids: Collection[str], mistakes: Mistakes, *place: str) -> None:
    """Record the services that are named without their type. No rule can have these, so no later check finds them."""
    for key in ("services", "requires", "after", "together", "apart"):
        if isinstance(names := table.get(key), list):
            for name in (it for it in names if isinstance(it, str) and ":" not in it):
                advice = suggest_closest(name, {*sids} - {name}, "write TYPE:NAME, such as proc:web")
                mistakes.add(f"there is no service {name}; {advice}", *place, key)


def _read_setting(file: ClusterFile, name: str, value: JSON, mistakes: Mistakes) -> None:
    values: dict[tuple[str, ...], JSON] = {(name,): value}
    if name == "timing" and isinstance(value, dict):
        values = {(name, inner): item for inner, item in value.items()}
    for keys, item in values.items():
        with mistakes.at("settings", *keys):
            parse_setting(".".join(keys), item)
            file.settings[".".join(keys)] = item


def _read_service(file: ClusterFile, sid: str, table: JSON, mistakes: Mistakes) -> None:
    check_new_sid(sid)
    place = ("services", sid)
    valid = read_service(sid, table, mistakes)
    wrong = mistakes.list_wrong_keys(*place)
    valid = {key: value for key, value in valid.items() if key not in wrong}
    if wrong <= _INDEPENDENT_KEYS and place not in mistakes.unread:
        with mistakes.at(*place):
            resource = msgspec.convert({"node": "", **store_service(sid, valid)}, Resource)
            validate(sid, resource.config)
            file.services[sid] = resource
    if sid not in file.services:
        file.services[sid] = Resource(valid.get("node", ""), "ignored")
        mistakes.unread.add(place)
    file.needs[sid] = valid.get(NEEDS, [])
    for key in OWN_RULES:
        if valid.get(key):
            with mistakes.at(*place, key):
                file.rules[name_own_rule(sid, key)] = store_own_rule(sid, key, valid[key])


def _read_every_node(file: ClusterFile, name: str, table: JSON, mistakes: Mistakes) -> None:
    if name in file.rules:
        raise InvalidInputError("a rule of a service has this name; choose another")
    # After a mistake, this remains, so that the services which need the entry cause no further ones.
    file.rules[name] = NodeCheck([], CheckOfNode("true"), disable=True)
    valid = read_table(table, EVERY_NODE_KEYS, mistakes, "every_node", name)
    if not mistakes.list_wrong_keys("every_node", name):
        file.rules[name] = store_every_node(valid)


def merge_rules(
    file: ClusterFile, kept: Mapping[str, Rule], old: Mapping[str, Rule], sids: Collection[str], mistakes: Mistakes
) -> dict[str, Rule]:
    """Return the ``kept`` rules and those of the file. ``old`` are the stored ones, and ``sids`` all that remain.

    The table of a service determines what it needs, so a service that is not in the file keeps its needs.
    """
    rules = {**kept, **file.rules}
    for name, before in select_every_node(old).items():
        users = [sid for sid in before.resources if sid in sids]
        if isinstance(entry := rules.get(name), NodeCheck):
            rules[name] = replace(entry, resources=users)
        elif others := [sid for sid in users if sid not in file.needs]:
            mistakes.add(f"every_node has no {name}; remove it here, too", "services", others[0], NEEDS)
    entries: dict[str, Rule] = {**select_every_node(rules)}  # so that not all rules are searched for each service
    for sid, names in file.needs.items():
        with mistakes.at("services", sid, NEEDS):
            change_needs(entries, sid, names)
    return rules | entries


def _read_rule(file: ClusterFile, id_: str, table: JSON, mistakes: Mistakes) -> None:
    if isinstance(file.rules.get(id_), NodeCheck):
        raise InvalidInputError("an entry of every_node has this name; rename one of them")
    if id_ in file.rules:
        raise InvalidInputError("the table of that service has this rule already; remove one of them")
    valid = read_table(table, RULE_KEYS, mistakes, "rules", id_)
    valid.setdefault("services", [])
    if mistakes.list_wrong_keys("rules", id_):
        mistakes.unread.add(("rules", id_))
        valid["disable"] = True
        # If its kind is wrong, this keeps at least the names of its services for the later checks.
        file.rules[id_] = ResourceAffinity(valid["services"], "positive", disable=True)
    file.rules[id_] = store_rule(valid)


def _read_devices(file: ClusterFile, node: str, tables: JSON, mistakes: Mistakes) -> None:
    if not isinstance(tables, list):
        raise InvalidInputError(f"begin each device with [[fence_devices.{node}]]")
    levels = defaultdict[int, list[FenceDevice]](list)
    for number, table in enumerate(tables):
        place = ("fence_devices", node, number)
        valid = read_table(table, DEVICE_KEYS, mistakes, *place)
        if not mistakes.list_wrong_keys(*place):
            with mistakes.at(*place):
                level = valid.pop("level", 1)
                levels[level] += [msgspec.convert(valid, FenceDevice)]
    file.fence_devices[node] = [levels[level] for level in sorted(levels) if levels[level]]


def _read_memory(file: ClusterFile, node: str, size: JSON, _: Mistakes) -> None:
    if node not in file.nodes:
        raise InvalidInputError(f"{node} is not in nodes; {suggest_name(node, file.nodes)}")
    if not parse_memory(str(size)):
        raise InvalidInputError('a node must have memory; write its size, such as "64G"')
    file.node_memory[node] = str(size)
