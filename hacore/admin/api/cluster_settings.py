"""The settings of a cluster as operators write them, in `hacore cluster set` and in the cluster file.

The document ``settings`` has other names and units, and also internal values, which hacore chooses. A change of the
settings keeps those, and an export leaves them out. Only `hacore cluster document` changes them.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

import msgspec

from hacore.core.documents.document_codec import dump
from hacore.core.documents.setting_fields import Setting, SettingField
from hacore.core.documents.settings_document import CLUSTER_SETTINGS, Settings
from hacore.core.documents.time_units import parse_duration
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.durations import PRESETS, SETTING_NAMES, Timing, check_timing_value
from hacore.core.protocol.requests import JSON
from hacore.node.config.machine import load_config
from hacore.spelling import find_closest

TIMING, PRESET = "timing.", "timing.preset"
_FINE_TUNING = ("rebalance_method", "rebalance_hold_rounds", "rebalance_margin", "max_light_workers", "light_types")
_PRESET_MEANINGS = {
    name: "outage {outage_s:g}s, pause {pause_s:g}s".format_map(values) for name, values in PRESETS.items()
}
_TIMING_DURATIONS = {
    "outage": (
        "outage_s",
        "Services survive a network outage of this length, or of timing.pause if that is longer. "
        "Each second adds one to a failover.",
    ),
    "pause": ("pause_s", "A node survives a pause of this length, as during a snapshot of a virtual machine."),
    "watchdog_timeout": ("hardware_s", "The hardware watchdog's timeout. Each second adds two to a failover."),
    "store_timeout": ("call_timeout_s", "How long a call to the store may take. Raise it for slow disks or networks."),
    "monitor_interval": ("monitor_s", "Time between checks that a service is still running."),
    "failback_delay": (
        "failback_delay_s",
        "Services return to a failed node when it has been online for this long. Each new failure doubles that.",
    ),
    "reboot_timeout": ("reboot_s", "How long services wait for a node that reboots, before they start elsewhere."),
}
SETTINGS: Mapping[str, SettingField] = {
    **{field.key: field for name, field in CLUSTER_SETTINGS.items() if name not in _FINE_TUNING},
    PRESET: SettingField("", str, None, Setting("Sets timing.outage and timing.pause.", choices=_PRESET_MEANINGS)),
    **{
        TIMING + name: SettingField(stored, float, None, Setting(text))
        for name, (stored, text) in _TIMING_DURATIONS.items()
    },
}
"""By the name that operators write. The field has the stored name, and no default if that depends on the store."""
_BY_STORED_NAME = {field.name: name for name, field in SETTINGS.items() if field.name}
INTERNAL_TIMING = [name for name in SETTING_NAMES if name not in _BY_STORED_NAME]


def parse_setting(name: str, value: JSON) -> JSON:
    """Return a value as it is stored. None stands for the default. Raises InvalidInputError."""
    if name not in SETTINGS:
        raise InvalidInputError(_explain_unknown(name))
    if value is None:
        return None
    field = SETTINGS[name]
    stored = _convert_value(name, value)
    try:
        field.setting.check(name, stored)
        if not name.startswith(TIMING):
            msgspec.convert({field.name: stored}, Settings)
        elif name != PRESET:
            check_timing_value(field.name, stored, label=name)
            Timing.from_settings({field.name: stored})
    except ValueError as problem:
        raise InvalidInputError(str(problem)) from None
    return stored


def _convert_value(name: str, value: JSON) -> JSON:
    """Return a value with the type of its setting. Raises InvalidInputError."""
    field = SETTINGS[name]
    try:
        return parse_duration(value) if field.is_duration else msgspec.convert(value, field.type)
    except InvalidInputError as problem:
        raise InvalidInputError.about(name, str(problem)) from None
    except msgspec.ValidationError:
        kinds: dict[type, str] = {bool: "true or false", int: "a whole number", float: "a number", str: "text"}
        wanted = " or ".join(field.setting.choices) or kinds[field.type]
        raise InvalidInputError(f"{name} is {json.dumps(value, default=repr)}, but must be {wanted}") from None


def _explain_unknown(name: str) -> str:
    short = name.removeprefix(TIMING)
    if short in INTERNAL_TIMING or short in _FINE_TUNING:
        words = short if short in _FINE_TUNING else f"timing {short}"
        return (
            f"{short} is no setting, because hacore chooses it; to override that, run "
            f"`hacore cluster document settings {words} --set VALUE`"
        )
    known = {other.removeprefix(TIMING): other for other in SETTINGS} | _BY_STORED_NAME
    if similar := find_closest(short, known) or [other for other in known if short in other.split("_")]:
        return f"unknown setting '{name}'; did you mean {known[similar[0]]}?"
    return f"unknown setting '{name}'; `hacore cluster set --help` lists all settings"


def parse_timing(changes: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the timing settings among these changes as they are stored. Single values take precedence over a preset.

    Raises InvalidInputError.
    """
    parsed = {name: parse_setting(name, value) for name, value in changes.items()}
    timing = {SETTINGS[name].name: value for name, value in parsed.items() if name.startswith(TIMING)}
    if PRESET in parsed:
        preset = timing.pop(SETTINGS[PRESET].name)
        for name, value in PRESETS[preset or "default"].items():
            if timing.get(name) is None:
                timing[name] = value if preset else None
    return timing


def merge_settings(directory: Path, current: Settings, changes: Mapping[str, JSON]) -> Settings:
    """Return the settings with changes such as ``{"timing.outage": "20s"}``. None restores the default.

    Raises InvalidInputError.
    """
    store_defaults = load_config(directory).store.timing
    timing = {
        name: store_defaults.get(name) if value is None else value for name, value in parse_timing(changes).items()
    }
    plain = {SETTINGS[name].name: parse_setting(name, value) for name, value in changes.items() if TIMING not in name}
    defaults = current.make_defaults()
    plain = {name: getattr(defaults, name) if value is None else value for name, value in plain.items()}
    merged = {**dump(current), **plain, "timing": _without_defaults({**current.timing, **timing})}
    return msgspec.convert(merged, Settings)


def _without_defaults(values: dict[str, JSON]) -> dict[str, JSON]:
    return {name: value for name, value in values.items() if value is not None}


def list_settings(settings: Settings) -> dict[str, JSON]:
    """Return the stored timing, and the other settings that differ from this cluster's defaults.

    Names and values are those that operators write.
    """
    defaults = settings.make_defaults()
    found = {}
    for name, field in SETTINGS.items():
        if name.startswith(TIMING):
            if settings.timing.get(field.name) is not None:
                found[name] = field.show(settings.timing[field.name])
        elif getattr(settings, field.name) != getattr(defaults, field.name):
            found[name] = field.show(getattr(settings, field.name))
    return found


def find_preset(timing: Mapping[str, JSON]) -> str:
    """Return the name of the preset that a stored timing has; "" if there is none."""
    return next((name for name, preset in PRESETS.items() if preset.items() <= timing.items()), "")


def export_settings(directory: Path, settings: Settings) -> dict[str, JSON]:
    """Return the table ``settings`` of a cluster file: with a preset if one fits, and without the store's defaults."""
    store_defaults, preset = load_config(directory).store.timing, find_preset(settings.timing)
    implied = {**store_defaults, **PRESETS.get(preset, {})}
    timing = {name: value for name, value in settings.timing.items() if value != implied.get(name)}
    found = list_settings(msgspec.structs.replace(settings, timing=timing))
    return nest_timing(found if preset in {"", find_preset(store_defaults)} else {**found, PRESET: preset})


def nest_timing(values: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return values by setting as a table, in which those of the timing form a table of their own."""
    table = {name: value for name, value in values.items() if not name.startswith(TIMING)}
    timing = {name.removeprefix(TIMING): value for name, value in values.items() if name not in table}
    return {**table, "timing": timing} if timing else table
