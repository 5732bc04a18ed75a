"""The analysis of structs before threads start."""

from unittest.mock import patch

import msgspec

from hacore.core.documents.decoders import prepare_decoders


def test_structs_are_analysed_before_threads_use_them() -> None:
    base = msgspec.defstruct("Base", [("number", int)], module="hacore.example")
    derived = msgspec.defstruct("Derived", [("name", str)], bases=(base,), module="hacore.example")
    with patch("msgspec.json.Decoder", wraps=msgspec.json.Decoder) as decoder:
        prepare_decoders()
    assert {base, derived} <= {call.args[0] for call in decoder.call_args_list}
