"""The compiler of the placement rules.

:func:`compile_rules` turns the rules written by operators into the lookup tables that placement uses:

1. Disabled rules are left out.
2. Each check examines all remaining rules and reports those that cannot be followed together. All of these are dropped,
   because a service placed by fewer rules is better than a service that is not placed at all.
3. Services that the remaining positive rules keep together, directly or not, are *companions*. The first by name is
   their *leader*. If one of them must be kept apart from other services or belongs on certain nodes, the same holds for
   all. Between two sets of companions, the services that a rule names are kept apart from all of the other set; two
   services that are both not named are not kept apart.

A service without positive rules is its own leader, so that all lookups can be made by leader.

All companions need the node checks of each: see :mod:`hacore.core.manager.node_checks`.

Start-order rules affect placement only through ``needed_by``: see :mod:`hacore.core.manager.start_order`.
"""

from __future__ import annotations

from collections.abc import Iterable

from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.rule_conflicts import CHECKS, find_several_priorities
from hacore.core.documents.rule_index import RuleIndex
from hacore.core.documents.rules import Rules


def compile_rules(rules: Rules, nodes: Iterable[str], *, like_pve: bool = False) -> CompiledRules:
    """Compile the rules for a cluster of these nodes. Takes time linear in the size of the rules.

    ``like_pve``: also drop the rules that only Proxmox VE HA cannot follow.
    """
    enabled = RuleIndex({id_: rule for id_, rule in sorted(rules.items()) if not rule.disable}, {*nodes})
    infeasible: dict[str, list[str]] = {}
    checks = (*CHECKS, find_several_priorities) if like_pve else CHECKS
    for check in checks:
        for ids, reason in check(enabled):
            for id_ in ids:
                if reason not in infeasible.setdefault(id_, []):
                    infeasible[id_].append(reason)
    kept = RuleIndex({id_: rule for id_, rule in enabled.rules.items() if id_ not in infeasible}, enabled.nodes)
    return kept.compile(infeasible)
