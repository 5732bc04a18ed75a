"""Prepares the decoding of documents for processes with several threads."""

from __future__ import annotations

from contextlib import suppress

import msgspec
from msgspec import Struct


def prepare_decoders() -> None:
    """Have msgspec analyse all of hacore's structs that are loaded. Call it before the first thread starts.

    msgspec 0.22 has crashed starting CRMs (SIGSEGV) that left this analysis to their threads.
    """
    structs: list[type[Struct]] = [Struct]
    while structs:
        struct = structs.pop()
        structs += struct.__subclasses__()
        if struct.__module__.startswith("hacore."):
            with suppress(TypeError, NameError):  # it has a field that no document can have
                msgspec.json.Decoder(struct)
