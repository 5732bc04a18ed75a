"""The pieces from which the texts of findings are made."""

from __future__ import annotations

from msgspec import Struct

IF_OWN_ETCD = "if hacore has set etcd up"


class Remedy(Struct, frozen=True):
    """Advice for an operator, with its :attr:`Finding.commands`."""

    text: str = ""
    commands: tuple[str, ...] = ()


def advise_command(before: str, command: str, after: str = "") -> Remedy:
    """Return the advice to run ``hacore COMMAND``, between these words."""
    return Remedy(f"{before} `hacore {command}`{after}", (command,))


def join_remedies(*parts: str | Remedy) -> Remedy:
    """Join the pieces of advice that are not empty."""
    joined = Remedy()
    for part in parts:
        remedy = Remedy(part) if isinstance(part, str) else part
        joined = Remedy(join_texts("; ", joined.text, remedy.text), joined.commands + remedy.commands)
    return joined


def format_age(age_s: float) -> str:
    """Return a duration in its largest unit: "90 s", "5 min", "3 h" or "4 days"."""
    for unit, unit_s in {"days": 86400, "h": 3600, "min": 60}.items():
        if age_s >= 2 * unit_s:
            return f"{age_s / unit_s:.0f} {unit}"
    return f"{max(0.0, age_s):.0f} s"  # the clock of another machine may be ahead


def join_texts(separator: str, *texts: str | None) -> str:
    """Join the texts that are not empty."""
    return separator.join(filter(None, texts))
