"""What the master needs from the drivers of services.

Traces hide configurations, so a daemon must neither examine nor compare them. Its host does both with
:func:`collect_facts`, and the trace records the answer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from hashlib import sha256
from typing import TypeAlias

from hacore.core.documents.document_keys import ADMITTED, RESOURCES
from hacore.core.documents.hold_names import NOTHING, STORAGE_KINDS, UnitName, parse_hold
from hacore.core.documents.manager_status import status_summary_of
from hacore.core.documents.resources import admitted_of, resources_of
from hacore.core.protocol.description_requests import UNKNOWN_USE, ServiceDescription, ServiceFacts
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot

Describer: TypeAlias = Callable[[str, Mapping[str, JSON]], ServiceDescription]
"""Returns the driver's description of a service with a configuration."""

_DIGEST_LENGTH = 4
"""So short that a digest does not reveal a secret in its name. A collision only makes a new service wait."""
_ANY_STORAGE = "storage"
_ANY_UNIT = "unit"


def digest_uses(names: Iterable[str]) -> set[str]:
    """Return digests of uses and holds. Two services may use the same thing only if they have a digest in common."""
    digests = set()
    for name in names:
        hold = parse_hold(name)
        if name.startswith("/dev/") or isinstance(
            hold, STORAGE_KINDS
        ):  # a label, a UUID and a path may all name one disk
            digests.add(_ANY_STORAGE)
        elif isinstance(hold, UnitName):  # it may be an alias of another unit, or a wrapper that starts one
            digests.add(_ANY_UNIT)
        elif name != NOTHING:
            digests.add(sha256(name.encode(errors="replace")).hexdigest()[:_DIGEST_LENGTH])
    return digests


def _digest_descriptions(descriptions: Iterable[ServiceDescription]) -> tuple[str, ...] | None:
    """Return :attr:`ServiceFacts.use_digests`."""
    names = set[str]()
    for description in descriptions:
        if not description.is_complete:
            return None
        names.update(description.uses[1:], description.holds)
    return tuple(sorted(digest_uses(names)))


def get_facts_basis(snapshot: Snapshot) -> object:
    """Return a value that changes whenever the facts may."""
    unconfigured = status_summary_of(snapshot).services.keys() - (snapshot[RESOURCES].value or {}).keys()
    return snapshot[RESOURCES].revision, snapshot[ADMITTED].revision, unconfigured


def collect_facts(snapshot: Snapshot, describe: Describer) -> dict[str, ServiceFacts]:
    """Return the facts of each service that is configured or has a record."""
    return collect_named_facts(snapshot, describe)[0]


def collect_named_facts(snapshot: Snapshot, describe: Describer) -> tuple[dict[str, ServiceFacts], list[str]]:
    """Return the facts, and the name of each use by its number. The names may contain secrets."""
    resources = resources_of(snapshot)
    admitted = admitted_of(snapshot)
    numbers: dict[str, int] = {}
    managed = {sid: resource for sid, resource in resources.items() if resource.state != "ignored"}
    declared = {name for resource in managed.values() for name in resource.holds} - {NOTHING}

    def number(sid: str, description: ServiceDescription) -> tuple[int, ...]:
        uses = description.uses
        if declared:  # without a declaration, two types may have the same hold, such as a directory for their disks
            holds = (*description.holds, *(resources[sid].holds if sid in resources else ()))
            uses += tuple(name for name in holds if name in declared)
        known = tuple([numbers.setdefault(use, len(numbers)) for use in uses])
        return known if description.is_complete else (*known, UNKNOWN_USE)

    def collect(sid: str) -> ServiceFacts:
        entry = admitted.get(sid)
        config = resources[sid].config if sid in resources else entry.config if entry else {}
        wanted = describe(sid, config)
        is_changed = entry is not None and entry.config != config
        current = describe(sid, entry.config) if entry and is_changed else wanted
        former = [describe(sid, old) for old in entry.earlier_configs] if entry else []
        earlier = [use for description in former for use in number(sid, description)]
        wanted_uses = number(sid, wanted)
        is_config_lost = wanted.is_identified_by_config and entry is None and sid not in resources
        has_digests = not is_config_lost and (sid not in managed or len(wanted_uses) > 1)
        return ServiceFacts(
            can_migrate=wanted.can_migrate,
            is_identified_by_config=wanted.is_identified_by_config,
            wanted_uses=wanted_uses,
            admitted_uses=number(sid, current) if is_changed else wanted_uses,
            earlier_uses=tuple(earlier),
            is_changed=is_changed,
            is_proposed=entry is not None and bool(entry.proposal_id) and entry.proposed_config == config,
            needs_search=is_changed and not current.includes(wanted),
            replicas=current.replicas,
            is_registered=wanted.is_registered,
            use_digests=_digest_descriptions([wanted, current, *former]) if has_digests else None,
        )

    facts = {sid: collect(sid) for sid in sorted({*resources, *status_summary_of(snapshot).services})}
    return facts, list(numbers)
