"""Completes the command line of a refused ``add`` to one that avoids its refusals."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from hacore.admin.api.refusals import ReplaceableError, UndeclaredError, raise_refusals, split_refusals
from hacore.core.documents.hold_names import ContainerName, parse_hold
from hacore.core.errors import RefusedError


@contextmanager
def advise_corrected_command(words: Sequence[str]) -> Iterator[None]:
    """Add the corrected command to the refusals of the block, if they allow one. ``words`` follow ``hacore``."""
    try:
        yield
    except RefusedError as error:
        refusals = split_refusals(error)
        if advice := _advise_replacement(words, refusals) or _advise_declaration(words, refusals):
            raise_refusals([*refusals, RefusedError(advice)])
        raise


def _advise_declaration(words: Sequence[str], refusals: Sequence[RefusedError]) -> str:
    holds = [name for refusal in refusals if isinstance(refusal, UndeclaredError) for name in refusal.holds]
    if not holds:
        return ""
    options = [word for name in holds for word in ("--holds", name)]
    return f"the complete command is `hacore {shlex.join([*words, *options])}`"


def _advise_replacement(words: Sequence[str], refusals: Sequence[RefusedError]) -> str:
    replacements = (refusal.replacement for refusal in refusals if isinstance(refusal, ReplaceableError))
    replacement = next((found for found in replacements if found.old_sid in words), None)
    if replacement is None:
        return ""
    kept = [replacement.new_sid if word == replacement.old_sid else word for word in _drop_container_holds(words)]
    command = shlex.join([*kept, "--set", replacement.setting])
    return f"to use that type, run `{replacement.preparation}` on every node, and then `hacore {command}`"


def _drop_container_holds(words: Sequence[str]) -> list[str]:
    """Return the words without declarations of containers, which the type ``container`` manages itself."""
    kept: list[str] = []
    for word in words:
        if kept[-1:] == ["--holds"] and isinstance(parse_hold(word), ContainerName):
            kept.pop()
        elif not word.startswith(f"--holds={ContainerName.kind}:"):
            kept.append(word)
    return kept
