"""Masks the secrets in the configuration of a service or a fence device, and leaves its other values readable."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeAlias

from hacore.core.documents.secret_detector import is_secret
from hacore.core.protocol.requests import JSON

MASK = "***"
"""Stands for a hidden text."""

Outline: TypeAlias = "bool | list[Outline] | Mapping[str, Outline]"
"""The public parts of a value: all or none, those of each item of a list, or those of each field ("*" is any other)."""


def hide(value: JSON, public: Outline = False) -> JSON:
    """Return the value without its texts and numbers, except the ``public`` ones. The names in it remain."""
    if public is True or value is None or isinstance(value, bool):
        return value
    if isinstance(value, dict):
        fields: Mapping[str, Outline] = public if isinstance(public, dict) else {}
        return {name: hide(item, fields.get(name, fields.get("*", False))) for name, item in value.items()}
    if isinstance(value, list):
        return [hide(item, public[0] if isinstance(public, list) else False) for item in value]
    if isinstance(value, str):
        return "\n".join(MASK if line else "" for line in value.split("\n"))
    return type(value)()


def mask_secrets(value: JSON) -> JSON:
    """Return a configuration without environment variables and passwords, which operators need not see.

    A text with a secret is masked as a whole, so that ``find_masks`` finds the mask.
    """
    if is_secret("", value):
        return hide(value) if isinstance(value, list) else MASK
    if isinstance(value, list):
        return [mask_secrets(item) for item in value]
    if not isinstance(value, dict):
        return value
    return {name: _mask_entry(name, item) for name, item in value.items()}


def _mask_entry(name: str, value: JSON) -> JSON:
    if name == "environment":
        return _mask_variables(value)
    if name == "nodes" and isinstance(value, dict) and all(isinstance(item, int) for item in value.values()):
        return value  # the priorities of a rule; a node may be named like a secret
    return MASK if not isinstance(value, list) and is_secret(name, value) else mask_secrets(value)


def _mask_variables(variables: JSON) -> JSON:
    """Hide all values but the files of secrets. Malformed variables, such as ["A=value"], are hidden as a whole."""
    if not isinstance(variables, dict):
        return MASK
    return {
        name: source if isinstance(source, dict) and source.keys() == {"file"} else MASK
        for name, source in variables.items()
    }
