"""Finds the name that was probably meant by a misspelt one."""

from __future__ import annotations

from collections.abc import Iterable

MIN_SIMILARITY = 0.72
"""Just above that of "command" and "comment"."""
SHORT_NAME = 3
"""Up to this length, one wrong letter already makes a name less similar than that."""
MAX_SUGGESTIONS = 2


def find_closest(name: str, known: Iterable[str]) -> list[str]:
    """Return the known names that are most similar to this one; none, if too many are equally similar."""
    from difflib import SequenceMatcher  # noqa: PLC0415 - only errors need it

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
