"""Amounts of memory, as operators write them."""

import re
from functools import lru_cache

from hacore.core.errors import InvalidInputError

MEMORY_UNITS = {"K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}


@lru_cache
def parse_memory(text: str) -> int:
    """Return the bytes of an amount such as ``512M`` or ``1.5GiB``. Raises InvalidInputError."""
    if match := re.fullmatch(r"([0-9]{1,12}(?:\.[0-9]+)?) ?([KMGT])(?:I?B)?|0", text.upper()):
        return round(float(match[1]) * MEMORY_UNITS[match[2]]) if match[1] else 0
    raise InvalidInputError(f"memory '{text}' is not a number with one of the units K, M, G and T, such as 48G")


def format_memory(size_bytes: int) -> str:
    """Return an amount of memory in its largest unit, rounded."""
    unit = next((unit for unit in reversed(MEMORY_UNITS) if MEMORY_UNITS[unit] <= size_bytes), "K")
    return f"{size_bytes / MEMORY_UNITS[unit]:.4g}{unit}" if size_bytes else "0"
