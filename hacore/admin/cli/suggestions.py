"""Suggests what to type instead of a wrong command line, above all to users of Pacemaker, Proxmox VE HA or 0.2.0.

A suggestion is only printed, never run: similar commands of other tools differ in their effects.
"""

from __future__ import annotations

import inspect
import re
import tomllib
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

import click

from hacore.spelling import find_closest, suggest_type

_ADVICE: dict[str, dict[str, str]] = {
    name: {key: advice for keys, advice in table.items() for key in keys.split(", ")}
    for name, table in tomllib.loads(Path(__file__).with_suffix(".toml").read_text()).items()
}
EQUIVALENTS, OPTIONS, FOREIGN_SETTINGS = _ADVICE["equivalents"], _ADVICE["options"], _ADVICE["foreign_settings"]

PREFIXES = frozenset(
    {"pcs", "crm", "ha-manager", "crm-command", "pvecm", "resource", "service", "cluster", "node", "configure"}
)
"""Words that other tools put before a command."""

GROUPS = ("local", "sim", "protocol", "cluster", "node")
"""Groups whose commands are suggested when they are typed without the group: `hacore up` for `hacore local up`."""


def find_equivalent(words: Sequence[str]) -> str:
    """Return the advice for a command line of another tool; "" if there is none."""
    names = (found[1] for word in words if (found := re.match(r"(?:\w+\.)*([\w-]+)[=:]", word)))
    phrases = (" ".join(words[:length]) for length in range(len(words), 0, -1))
    return next(filter(None, (*map(FOREIGN_SETTINGS.get, names), *map(EQUIVALENTS.get, phrases))), "")


def _add_type_advice(advice: str, words: Sequence[str]) -> str:
    """Return the advice, followed by hacore's type for the first agent of Pacemaker among the words."""
    for word in words:
        if type_advice := suggest_type(word):
            return f"{advice}. For {word}, {type_advice}".removeprefix(". ")
    return advice


def suggest_command(ctx: click.Context, words: Sequence[str]) -> str:
    """Return the advice for a command line with a word that is no command of the group of ``ctx``."""
    if advice := find_equivalent(words):
        return _add_type_advice(advice, words)
    if words[0] in PREFIXES:
        return suggest_command(ctx, words[1:] or ["status"])
    root = ctx.find_root()
    assert isinstance(root.command, click.Group)
    known = {phrase: advice for phrase, advice in EQUIVALENTS.items() if " " not in phrase}
    own_group = ctx.command.name if ctx.parent else ""
    for name in (*GROUPS, "", own_group):  # of several commands with one name, the last one is suggested
        group = root.command.get_command(root, name) if name else root.command
        assert isinstance(group, click.Group)
        prefix = f"hacore {name}".strip()
        known |= {command: f"run `{prefix} {command}`" for command in group.list_commands(root)}
    similar = find_closest(words[0], known)
    return known[similar[0]] if similar else f"run `{prefix} --help`"


def suggest_usage(problem: click.UsageError, ctx: click.Context, words: Sequence[str]) -> str:
    """Return the advice for wrong arguments of an existing command; "" if there is none."""
    advice = _add_type_advice(find_equivalent(words), words)
    if isinstance(problem, click.NoSuchOption):
        option = problem.option_name.replace("_", "-")
        advice = OPTIONS.get(f"{ctx.command.name} {option}") or OPTIONS.get(option) or advice
    elif isinstance(problem, click.BadParameter):
        for option, value in pairwise(re.split("[ =]", " ".join(words))):
            advice = OPTIONS.get(f"{option}={value}", advice)
    if advice:
        return f"Hint: {advice}"
    if isinstance(problem, click.MissingParameter) and isinstance(problem.param, click.Option):
        advice = f"{problem.param.opts[0]}: {problem.param.help}"
    return "\n\n".join(filter(None, (advice, _find_examples(ctx))))


def _find_examples(ctx: click.Context) -> str:
    """Return the examples in the command's help text, or else the commands of a group."""
    if found := re.search(r"^Examples?:(\n .*)+", inspect.cleandoc(ctx.command.help or ""), re.MULTILINE):
        return found[0]
    if isinstance(ctx.command, click.Group):
        return f"Commands: {', '.join(ctx.command.list_commands(ctx))}"
    return ""
