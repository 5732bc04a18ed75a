"""Prepares the decoding of documents for processes with several threads."""

from __future__ import annotations

import msgspec


def prepare_decoders() -> None:
    """Have msgspec analyse all of hacore's structs that are loaded. Call it before the first thread starts.

    msgspec 0.22 has crashed starting CRMs (SIGSEGV) that left this analysis to their threads.
    """
    structs: list[type[msgspec.Struct]] = [msgspec.Struct]
    while structs:
        struct = structs.pop()
        structs += struct.__subclasses__()
        if struct.__module__.startswith("hacore."):
            msgspec.json.Decoder(struct)
