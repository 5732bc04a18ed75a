"""Recognizes a change that is taken back, and one after which the failed starts of a service no longer count.

Versions only increase, because the master, the LRMs and the standbys' checks compare them. So a change that is taken
back gets a new version, too, and ``Resource.equal_versions`` names the earlier ones with the same settings. A version
without an entry in ``Resource.earlier_configs`` equals no other one, so that its service needs a restart.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from hashlib import sha256

from msgspec.structs import replace

from hacore.admin.api.file_words import drop_empty_tables
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.resources import EarlierConfig, Resource
from hacore.core.protocol.requests import JSON

MAX_LATER_CONFIGS = 3
"""How many configurations are remembered besides the one that was started. A start with those may be under way."""


def note_change(view: ClusterView, sid: str, old: Resource, new: Resource) -> Resource:
    """Return ``new``, whose ``config`` or ``version`` differs from ``old``, with all that follows from the change."""
    record = view.manager.services.get(sid)
    is_stopped = record is None or record.state == "stopped"
    old_digest = _digest_start_settings(old.config)
    new_digest = _digest_start_settings(new.config)
    is_redefined = new_digest != old_digest
    has_new_timeout = _select_start_timeouts(new.config) != _select_start_timeouts(old.config)
    can_be_taken_back = new.version != old.version and not is_stopped  # then its later failures must end, too
    if (is_redefined or has_new_timeout) and (can_be_taken_back or sid in view.manager.failed_starts):
        new = forget_failed_starts(new)
    if new.version == old.version:
        return new
    # `add` counts such a change for an adopted service whose settings are unknown.
    is_marked_outdated = not is_redefined and new.restart_version == old.restart_version
    if record is None or is_stopped or is_marked_outdated:
        return replace(new, earlier_configs=[], equal_versions=[])
    started_version = view.lrms[record.node].get_report(sid).version
    earlier = [*old.earlier_configs, EarlierConfig(old.version, old.standby_version, old_digest, record.request_id)]
    started = [entry for entry in earlier if entry.version == started_version]
    later = [entry for entry in earlier if entry.version > started_version]
    new = replace(new, earlier_configs=started + later[-MAX_LATER_CONFIGS:], equal_versions=[])
    equal = [entry for entry in new.earlier_configs if entry.secret_digest == new_digest]
    if not equal:
        return new
    equal_versions = [entry.version for entry in equal]
    # An LRM that dies between a start and its report leaves the version of the run before.
    if started and started[0].request_id != record.request_id and not old.has_config_of(started_version):
        equal_versions = [version for version in equal_versions if version != started_version]
    new = replace(new, equal_versions=[*equal_versions, new.version])
    if is_redefined and not has_new_timeout:
        new = replace(new, standby_version=equal[-1].standby_version)
    if is_redefined and record.running and new.has_config_of(started_version):
        new = replace(new, restart_version=old.restart_version)  # `--restart now` is only for a change that needs it
    return new


def forget_failed_starts(resource: Resource) -> Resource:
    """Return the service with a ``standby_version`` for which no start has failed."""
    earlier = [entry.standby_version for entry in resource.earlier_configs]
    return replace(resource, standby_version=max([resource.standby_version, *earlier]) + 1)


def _digest_start_settings(config: Mapping[str, JSON]) -> str:
    from hacore.core.operations.driver import split_config

    settings = drop_empty_tables(split_config(config)[0])
    # The checks that refuse a value which JSON lacks, such as a date in a cluster file, come later.
    return sha256(json.dumps(settings, sort_keys=True, default=repr).encode()).hexdigest()


def _select_start_timeouts(config: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the start timeouts by the section of their part, which is "" for the service itself."""
    sections = {"": config} | {name: section for name, section in config.items() if isinstance(section, dict)}
    return {name: section["start_timeout_s"] for name, section in sections.items() if "start_timeout_s" in section}
