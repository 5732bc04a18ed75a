"""How large a command lets a configuration grow. A cluster that is larger already keeps what it has."""

from __future__ import annotations

import re
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter

from hacore.admin.api.cluster_file import read_tables
from hacore.admin.api.configuration import Configuration, Draft
from hacore.admin.api.file_text import FileText
from hacore.core.documents.rules import StartOrder, group_pairs, list_successions, select_rules
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON

MAX_SERVICES = 5000
"""With 300 bytes each, they fill the largest request that etcd accepts by default."""
MAX_CHAIN = 100
"""The most services that start one after the other. A preview simulates two rounds of the master for each."""

_SERVICE_HEADER = re.compile(r"""^[ \t]*\[services\.["']([^"'\n]+)["']\]""", re.MULTILINE)


def read_limited_tables(source: FileText, stored_count: int = 0) -> dict[str, JSON]:
    """Do the same as ``read_tables``, but refuse too many services at once, because their checks would take seconds."""
    subject = f"{source.name} has"
    headers = set(_SERVICE_HEADER.findall(source.text))  # the usual form can be counted without parsing
    check_service_count(subject, len(headers), stored_count)
    tables = read_tables(source)
    if isinstance(services := tables.get("services"), dict):
        check_service_count(subject, len(services), stored_count)
    return tables


def check_growth(draft: Draft) -> None:
    """Raise InvalidInputError if the change takes the configuration beyond a limit, or further beyond it."""
    check_service_count("the cluster would have", len(draft.services), len(draft.old.services))
    length, last = _find_longest_chain(draft)
    if length > MAX_CHAIN and length > _find_longest_chain(draft.old)[0]:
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


def _find_longest_chain(configuration: Configuration) -> tuple[int, str]:
    """Return the number of services in the longest chain of start orders, and its last service."""
    orders = select_rules(configuration.rules, StartOrder)
    graph = TopologicalSorter(group_pairs(list_successions(orders.values())))
    with suppress(CycleError):  # another check reports it, and the services outside of it are still sorted
        graph.prepare()
    length = 0
    last = ""
    while ready := graph.get_ready():
        length += 1
        last = min(ready)
        graph.done(*ready)
    return length, last
