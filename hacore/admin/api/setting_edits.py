"""Reads and changes the cluster's rules, settings and fence devices."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

from hacore.admin.api import cluster_goals
from hacore.admin.api.cluster_settings import merge_settings
from hacore.admin.api.configuration import Draft
from hacore.admin.api.disk_removals import refuse_disk_removals
from hacore.admin.api.node_queries import get_levels
from hacore.admin.api.store_access import StoreConnection, read
from hacore.admin.api.write_path import Applied, conclude, write_configuration
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import Rule, Rules, rules_of
from hacore.core.documents.secret_detector import is_secret
from hacore.core.documents.settings_document import FenceDevice, Secret, Settings, settings_of
from hacore.core.errors import ArgumentError, NotFoundError, RefusedError
from hacore.core.protocol.requests import JSON


class RuleReport(Struct, frozen=True):
    """Rules by id, and the reasons why some of them cannot be followed. The master follows the others."""

    rules: Rules
    infeasible: Mapping[str, list[str]]

    def status_of(self, id_: str) -> Literal["followed", "infeasible", "disabled"]:
        return "disabled" if self.rules[id_].disable else "infeasible" if id_ in self.infeasible else "followed"


class SettingsEditor(StoreConnection):
    """The methods of ``Cluster`` for rules, settings and fence devices."""

    def rules(self) -> RuleReport:
        """Return the rules, and which of them cannot be followed."""
        seen = read(self.store)
        current = rules_of(seen)
        return RuleReport(current, compile_rules(current, node_names_of(seen)).infeasible)

    def add_rule(self, id_: str, rule: Rule, *, dry_run: bool = False) -> Applied:
        """Add a rule for services that exist.

        Raises RefusedError if the id is in use, if the rule cannot be followed, or if it would switch off another rule.
        """

        def insert(new: Draft) -> None:
            if id_ in new.rules:
                raise RefusedError(
                    f"rule {id_} already exists; remove it with `hacore cluster rule {shlex.quote(id_)} --remove`"
                )
            new.rules[id_] = rule

        return conclude(self, write_configuration(self, insert, dry_run=dry_run))

    def remove_rule(self, id_: str, *, dry_run: bool = False) -> Applied:
        """Remove a rule. Raises NotFoundError, and RefusedError if the rule links a service to its disk."""

        def drop(new: Draft) -> None:
            if id_ not in new.rules:
                existing = ", ".join(sorted(new.rules)) or "none"
                raise NotFoundError(f"there is no rule {id_}; existing rules: {existing}")
            del new.rules[id_]
            refuse_disk_removals(new)

        return conclude(self, write_configuration(self, drop, dry_run=dry_run))

    def settings(self) -> Settings:
        """Return the cluster's settings. The field ``fencing`` may contain passwords."""
        return settings_of(read(self.store))

    def change_settings(self, changes: Mapping[str, JSON], *, dry_run: bool = False) -> Applied:
        """Change all of these settings, or none: ``{"scheduler": "static", "timing.outage": "20s"}``. None resets one.

        Done when all nodes that are online use the new timing. Raises InvalidInputError for an invalid or unsafe value,
        and RefusedError for a timing that is too short for corosync's timeouts.
        """

        def merge(new: Draft) -> None:
            new.settings = merge_settings(self.directory, new.settings, changes)

        # A repeated command also waits for the timing, which the nodes may not use yet.
        awaited = [cluster_goals.use_timing] if any(name.startswith("timing.") for name in changes) else []
        return conclude(self, write_configuration(self, merge, dry_run=dry_run), (), *awaited)

    def add_fence_device(
        self,
        node: str,
        agent: str,
        parameters: Mapping[str, str | Secret],
        *,
        level: int | None = None,
    ) -> Applied:
        """Add a fence device for a node, as a new last level, or to an existing ``level``, counted from 1.

        A password must be a ``Secret``, which names a file on each node; otherwise this raises ArgumentError. Raises
        PowerError if the agent on this machine rejects the parameters, and RefusedError if the device is in use.
        """
        for name, value in parameters.items():
            if isinstance(value, str) and is_secret(name, value):
                raise ArgumentError(
                    f"--set {name}: other users can read command lines; write the secret into a file on each node, and "
                    f"pass --secret {name}=FILE"
                )
        device = FenceDevice(agent, dict(parameters))

        def insert(new: Draft) -> None:
            levels = [list(devices) for devices in new.settings.fencing.get(node, [])]
            if level is None or level == len(levels) + 1:
                levels.append([device])
            elif 1 <= level <= len(levels):
                levels[level - 1].append(device)
            else:
                raise NotFoundError(f"{node} has {len(levels)} levels; the next one is {len(levels) + 1}")
            new.set_fence_devices({node: levels})

        return conclude(self, write_configuration(self, insert))

    def remove_fence_devices(self, node: str, *, level: int | None = None) -> Applied:
        """Remove all fence devices of a node, or those of one level; later levels move up. Raises NotFoundError."""

        def drop(new: Draft) -> None:
            levels = get_levels(new.settings, node)
            if level is not None and not 1 <= level <= len(levels):
                raise NotFoundError(f"{node} has no level {level}, only {len(levels)}; see `hacore node device`")
            new.set_fence_devices({node: levels[: level - 1] + levels[level:] if level else []})

        return conclude(self, write_configuration(self, drop))
