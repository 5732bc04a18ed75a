"""Finds the name that was probably meant by a misspelt one, or by one of Pacemaker."""

from __future__ import annotations

import shlex
from collections.abc import Iterable

MIN_SIMILARITY = 0.72
"""Just above that of "command" and "comment"."""
SHORT_NAME = 3
"""Up to this length, one wrong letter already makes a name less similar than that."""
MAX_SUGGESTIONS = 2
LONG_NAME = 300
"""No known name is that long, and a comparison takes time for each letter."""

UNIT_CLASSES = frozenset({"systemd", "service", "lsb"})
"""Pacemaker's classes of agents that systemd can run as units."""
_COMMON_PROVIDERS = frozenset({"heartbeat", "pacemaker", "linbit"})
_ADD_BY_AGENT = {
    **dict.fromkeys(("IPaddr", "IPaddr2", "IPv6addr"), "ip:NAME --ip ADDRESS/PREFIX"),
    **dict.fromkeys(("Filesystem", "LVM-activate"), "disk:NAME --disk DEVICE:/DIR"),
    "ZFS": "disk:NAME --disk zfs:POOL",
    "VirtualDomain": "libvirt:NAME --set file=/PATH.xml",
    **dict.fromkeys(("docker", "podman", "docker-compose"), "container:NAME"),
    "drbd": "drbd:RESOURCE",
    "anything": "proc:NAME --command TEXT",
}
"""The OCF agents that one of hacore's types replaces, each with the arguments of ``hacore add``."""


def find_closest(name: str, known: Iterable[str]) -> list[str]:
    """Return the known names that are most similar to this one; none, if too many are equally similar."""
    from difflib import SequenceMatcher  # noqa: PLC0415 - only errors need it

    if len(name) > LONG_NAME:
        return []

    def rate(other: str) -> float:
        # The type is the same for many services, so it would make all of them seem close.
        typed, bare = (it.rpartition(":")[2].removesuffix(".service").lower() for it in (name, other))
        ratio = SequenceMatcher(None, typed, bare).ratio()
        is_slip = sorted(typed) == sorted(bare) or (len(bare) <= SHORT_NAME and ratio > 1 / 2)
        return max(ratio, MIN_SIMILARITY) if is_slip else ratio

    ratings = {other: rate(other) for other in sorted(known)}
    best = max([MIN_SIMILARITY, *ratings.values()])
    closest = [other for other, rating in ratings.items() if rating == best]
    return closest if len(closest) <= MAX_SUGGESTIONS else []


def suggest_closest(name: str, known: Iterable[str], otherwise: str = "") -> str:
    """Return a question such as "did you mean proc:web?", or ``otherwise`` if no known name is similar."""
    closest = find_closest(name, known)
    return f"did you mean {' or '.join(closest)}?" if closest else otherwise


def suggest_type(word: str) -> str:
    """Return what to write for an agent of Pacemaker, such as ``systemd:nginx``; "" if the word is none."""
    standard, _, name = word.partition(":")
    if standard in UNIT_CLASSES and name:
        return f"write unit:{name.removesuffix('.service')}"
    if standard == "stonith":
        agent = name or "AGENT"
        return f"a fence device is no service; run `hacore node device NODE {shlex.quote(agent)}`"
    if standard == "nagios":
        return "give a service that plug-in as its --health-command"
    # crm_mon used to write ocf::heartbeat:IPaddr2.
    provider, _, agent = word.replace("::", ":").removeprefix("ocf:").rpartition(":")
    if provider and (standard == "ocf" or provider in _COMMON_PROVIDERS):
        arguments = _ADD_BY_AGENT.get(agent, f"ocf:NAME --set agent={shlex.quote(provider)}:{shlex.quote(agent)}")
    elif word in _ADD_BY_AGENT and not word.islower():  # a word such as docker may mean anything
        arguments = _ADD_BY_AGENT[word]
    else:
        return ""
    return f"use the type {arguments.partition(':')[0]}, as in `hacore add {arguments}`"
