"""``hacore cluster timing --synthesise``: the shortest safe timeouts, compared with those that hacore uses."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from hacore.admin.cli.options import needs_extra
from hacore.admin.cli.output import format_columns, wrap
from hacore.core.protocol.durations import Timing


class ShortestTimeouts(Struct, frozen=True):
    """The answer of ``hacore cluster timing --synthesise``."""

    minimum: dict[str, float]
    used: dict[str, float]
    survived_pause_s: float


@needs_extra("check")
def describe_minimum(timing: Timing, fixed: dict[str, Any]) -> tuple[ShortestTimeouts, list[str]]:
    """Return the shortest safe timeouts for ``timing``, and their text. The values in ``fixed`` are kept."""
    from model_check.proof.synthesise import INPUT_SETTINGS, synthesise

    synthesis = synthesise({**{name: getattr(timing, name) for name in INPUT_SETTINGS}, **fixed})
    minimum = {name: float(value) for name, value in synthesis.minimum.items()}
    used = {name: getattr(timing, name) for name in minimum}
    rows = [("", name, f"{minimum[name]:.6g}", f"{used[name]:.6g}") for name in minimum]
    return ShortestTimeouts(minimum, used, float(synthesis.pause_s)), [
        "The shortest safe timeouts for these settings, as proved by Z3:",
        *format_columns([("", "", "minimum", "used by hacore"), *rows]),
        "",
        f"A daemon that hangs for up to {float(synthesis.pause_s):g} s does not cause a reset.",
        wrap(
            "Shorter timeouts are unsafe. If a lock expired a thousandth earlier, after "
            f"{float(synthesis.early_takeover.lock_ttl_s):.6g} s, this could happen, in seconds from the last renewal:"
        ),
        *(wrap(what, f"  {float(at_s):9.4f}  ") for at_s, what in synthesis.early_takeover.moments()),
    ]
