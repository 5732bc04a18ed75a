"""A rule as a sentence."""

from __future__ import annotations

from hacore.core.documents.rules import NodeAffinity, NodeAvoidance, NodeCheck, ResourceAffinity, Rule, StartOrder


def describe_rule(rule: Rule) -> str:
    """Describe a rule in one line, such as ``vm:1 prefers node1; vm:2 prefers node1``."""
    if isinstance(rule, NodeCheck):
        nodes = ", ".join(rule.nodes) or "every node"
        return f"checked on {nodes}"
    sids = rule.resources[:-1] if isinstance(rule, ResourceAffinity) else rule.resources
    return "; ".join(f"{sid} {describe_effect(sid, rule)}" for sid in sids)


def describe_effect(sid: str, rule: Rule) -> str:
    """Return what the rule means for one of the services that it names, such as ``prefers node1``."""
    others = ", ".join(other for other in rule.resources if other != sid)
    match rule:
        case NodeAffinity():
            verb = "runs only on" if rule.strict else "prefers"
            return f"{verb} {', '.join(sorted(rule.nodes, key=lambda node: -rule.nodes[node]))}"
        case NodeAvoidance():
            verb = "never runs on" if rule.strict else "avoids"
            return f"{verb} {', '.join(rule.nodes)}"
        case ResourceAffinity():
            verb = "runs with" if rule.affinity == "positive" else "runs apart from"
            return f"{verb} {others}" if rule.strict else f"{verb} {others}, if possible"
        case StartOrder() if sid in rule.after:
            return f"is required by {others}" if rule.restart else f"starts before {others}"
        case StartOrder():
            verb = "requires" if rule.restart else "starts after"
            limit = "" if rule.restart or rule.strict else f", or after {rule.timeout_s:g} s"
            return f"{verb} {', '.join(rule.after)}{limit}"
    places = ", ".join(rule.nodes) or "every node"
    return f"needs a daemon that runs on {places}"
