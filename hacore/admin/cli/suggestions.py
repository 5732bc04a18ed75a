"""Suggests what to type instead of a wrong command line, above all to users of Pacemaker and Proxmox VE HA.

A suggestion is only printed, never run: similar commands of other tools differ in their effects.
"""

from __future__ import annotations

import inspect
import re
import tomllib
from collections.abc import Sequence
from difflib import get_close_matches
from pathlib import Path

import click

_ADVICE: dict[str, dict[str, str]] = {
    name: {key: advice for keys, advice in table.items() for key in keys.split(", ")}
    for name, table in tomllib.loads(Path(__file__).with_suffix(".toml").read_text()).items()
}
EQUIVALENTS, OTHER_MEANINGS = _ADVICE["equivalents"], _ADVICE["other_meanings"]
FOREIGN_OPTIONS, FOREIGN_SETTINGS = _ADVICE["foreign_options"], _ADVICE["foreign_settings"]

PREFIXES = frozenset(
    {"pcs", "crm", "ha-manager", "crm-command", "pvecm", "resource", "service", "cluster", "configure"}
)
"""Words that other tools put before a command."""

GROUPS = ("local", "sim", "protocol", "cluster", "node")
"""Groups whose commands are suggested when they are typed without the group: `hacore up` for `hacore local up`."""


def find_equivalent(words: Sequence[str]) -> str:
    """Return the advice for a command line of another tool; "" if there is none."""
    names = (found[1] for word in words if (found := re.match(r"(?:\w+\.)*([\w-]+)[=:]", word)))
    phrases = (" ".join(words[:length]) for length in range(len(words), 0, -1))
    return next(filter(None, (*map(FOREIGN_SETTINGS.get, names), *map(EQUIVALENTS.get, phrases))), "")


def suggest_command(ctx: click.Context, words: Sequence[str]) -> str:
    """Return the advice for a command line whose first word is no command. ``ctx``: that of `hacore` itself."""
    if advice := find_equivalent(words):
        return advice
    if words[0] in PREFIXES:
        return suggest_command(ctx, words[1:] or ["status"])
    assert isinstance(ctx.command, click.Group)
    known = {phrase: advice for phrase, advice in EQUIVALENTS.items() if " " not in phrase}
    for group_name in GROUPS:
        group = ctx.command.get_command(ctx, group_name)
        assert isinstance(group, click.Group)
        known |= {name: f"run `hacore {group_name} {name}`" for name in group.list_commands(ctx)}
    known |= {name: f"run `hacore {name}`" for name in ctx.command.list_commands(ctx)}
    similar = get_close_matches(words[0].lower(), known, n=1, cutoff=0.7)
    return known[similar[0]] if similar else EQUIVALENTS["help"]


def suggest_usage(problem: click.UsageError, ctx: click.Context, words: Sequence[str]) -> str:
    """Return the advice for wrong arguments of an existing command; "" if there is none."""
    advice = find_equivalent(words) or OTHER_MEANINGS.get(words[0], "")
    if isinstance(problem, click.NoSuchOption) and problem.option_name == "-C":
        advice = "-C comes first: `hacore -C DIR COMMAND`"
    elif isinstance(problem, click.NoSuchOption) and problem.option_name == "--wait":
        advice = "commands wait by default; see --timeout and --no-wait"
    elif isinstance(problem, click.NoSuchOption) and problem.option_name == "--on":
        advice = "write --prefer"
    elif isinstance(problem, click.NoSuchOption) and words[0] in {"add", "set"}:
        advice = FOREIGN_OPTIONS.get(problem.option_name.replace("_", "-"), advice)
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
