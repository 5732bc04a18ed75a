"""How large a command lets a configuration grow. A cluster that is larger already keeps what it has."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from itertools import product

from hacore.admin.api.cluster_file import read_tables
from hacore.admin.api.configuration import Configuration, Draft
from hacore.admin.api.file_text import FileText
from hacore.core.documents.rule_index import group_pairs, list_successions, select_rules
from hacore.core.documents.rules import StartOrder
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON

MAX_SERVICES = 5000
"""With 300 bytes each, they fill the largest request that etcd accepts by default."""
MAX_CHAIN = 100
"""The most services that start one after the other. A preview simulates two rounds of the master for each."""
MAX_MEMBERS = 100
"""Per group. The checks compare each member with all others."""
MAX_NODES = 100
"""In a cluster file. ``plan failures`` simulates the failure of each."""

_SERVICE_HEADER = re.compile(r"""^[ \t]*\[ *services *\. *["']([^"'\n]+)["'] *\]""", re.MULTILINE)
_SERVICE_KEY = re.compile(r"""(?:^|[{,])[ \t]*(?:services\.)?["'](\w+:[^"'\n]+)["'][ \t]*[=.]""", re.MULTILINE)
_NAME_LIST = re.compile(r"^[ \t]*(nodes|store_members|members)[ \t]*=[ \t]*\[([^\]]*)", re.MULTILINE)
_COMMENT = re.compile(r"#.*")
_NAME = re.compile(r"""["'][^"'\n]*["']""")


def read_limited_tables(source: FileText, stored: Configuration | None = None) -> dict[str, JSON]:
    """Do the same as ``read_tables``, but refuse a file beyond a limit at once, because its checks would take seconds.

    The file may be as large as the ``stored`` configuration.
    """
    subject = f"{source.name} has"
    resources = stored.services if stored else {}
    stored_nodes = len(stored.nodes) if stored else 0
    stored_members = max((len(resource.part_ids()) for resource in resources.values()), default=0)

    def check_list(key: str, count: int) -> None:
        if key == "members":
            _check_member_count(f"a group in {source.name} has", count, stored_members)
        else:
            check_node_count(subject, count, stored_nodes)

    # The usual forms are counted in the text, because the parser alone takes seconds for a large file.
    sids = {*_SERVICE_HEADER.findall(source.text), *_SERVICE_KEY.findall(source.text)}
    check_service_count(subject, len(sids), len(resources))
    for key, names in _NAME_LIST.findall(source.text):
        check_list(key, len(_NAME.findall(_COMMENT.sub("", names))))
    tables = read_tables(source)
    for key in ("nodes", "store_members"):
        check_list(key, len(_get_names(tables, key)))
    if isinstance(services := tables.get("services"), dict):
        check_service_count(subject, len(services), len(resources))
        for table in services.values():
            check_list("members", len(_get_names(table, "members")))
    _check_chain(_list_written_successions(tables), stored)
    return tables


def _get_names(table: JSON, key: str) -> list[str]:
    """Return a list in an unchecked table; an empty one if there is no such list."""
    items = table.get(key) if isinstance(table, dict) else None
    return [*map(str, items)] if isinstance(items, list) else []


def _get_predecessors(table: JSON) -> list[str]:
    return _get_names(table, "requires") + _get_names(table, "after")


def _list_written_successions(tables: Mapping[str, JSON]) -> list[tuple[str, str]]:
    """Return the pairs of a service and one after which it starts, from the unchecked tables of a file."""
    pairs: list[tuple[str, str]] = []
    if isinstance(services := tables.get("services"), dict):
        for sid, table in services.items():
            pairs += product([sid], _get_predecessors(table))
    if isinstance(rules := tables.get("rules"), dict):
        for table in rules.values():
            if isinstance(table, dict) and not table.get("disable"):
                pairs += product(_get_names(table, "services"), _get_predecessors(table))
    return pairs


def check_growth(draft: Draft) -> None:
    """Raise InvalidInputError if the change takes the configuration beyond a limit, or further beyond it."""
    check_service_count("the cluster would have", len(draft.services), len(draft.old.services))
    for sid, resource in draft.services.items():
        old = draft.old.services.get(sid)
        stored_count = len(old.part_ids()) if old else 0
        _check_member_count(f"{sid} would have", len(resource.part_ids()), stored_count)
    _check_chain(_list_stored_successions(draft), draft.old)


def _check_chain(successions: Iterable[tuple[str, str]], stored: Configuration | None) -> None:
    length, last = _find_longest_chain(successions)
    if length > MAX_CHAIN and length > _find_longest_chain(_list_stored_successions(stored))[0]:
        raise InvalidInputError(
            f"{last} would end a chain of {length} services that start one after the other, but the limit is "
            f"{MAX_CHAIN}; in requires and after, name only the services that each one needs"
        )


def check_service_count(subject: str, count: int, stored_count: int = 0) -> None:
    """Raise InvalidInputError for too many services. ``subject`` begins the message, and ends with its verb."""
    if count > max(MAX_SERVICES, stored_count):
        raise InvalidInputError(
            f"{subject} {count:,} services, but the limit is {MAX_SERVICES:,}; divide them among several clusters"
        )


def check_node_count(subject: str, count: int, stored_count: int = 0) -> None:
    """Do the same as ``check_service_count`` for nodes."""
    if count > max(MAX_NODES, stored_count):
        raise InvalidInputError(
            f"{subject} {count:,} nodes, but the limit is {MAX_NODES}; divide them among several clusters"
        )


def _check_member_count(subject: str, count: int, stored_count: int) -> None:
    if count > max(MAX_MEMBERS, stored_count):
        raise InvalidInputError(
            f"{subject} {count:,} members, but the limit is {MAX_MEMBERS}; divide them among several groups"
        )


def _list_stored_successions(configuration: Configuration | None) -> list[tuple[str, str]]:
    rules = configuration.rules if configuration else {}
    return list_successions(select_rules(rules, StartOrder).values())


def _find_longest_chain(successions: Iterable[tuple[str, str]]) -> tuple[int, str]:
    """Return the number of services in the longest chain of start orders, and its last service."""
    graph = TopologicalSorter(group_pairs(successions))
    with suppress(CycleError):  # another check reports it, and the services outside of it are still sorted
        graph.prepare()
    length = 0
    last = ""
    while ready := graph.get_ready():
        length += 1
        last = min(ready)
        graph.done(*ready)
    return length, last
