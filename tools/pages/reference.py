"""Generates docs/reference/ from the program: ``python -m tools.pages.reference``, or ``make docs``."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from pathlib import Path
from typing import Any

import click
import msgspec
from msgspec.structs import replace

from hacore.admin.api.cluster_settings import PRESET, SETTINGS, TIMING, find_preset
from hacore.admin.api.file_words import STATE_MEANINGS
from hacore.admin.api.metrics import METRICS
from hacore.admin.cli import main
from hacore.admin.cli.output import field_docs
from hacore.admin.explain.vocabulary import NodeState, ServiceState
from hacore.core.documents.document_catalog import DOCUMENT_TYPES
from hacore.core.documents.document_types import Lifetime
from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.documents.setting_fields import Setting, SettingField
from hacore.core.documents.time_units import format_duration
from hacore.core.findings.codes import WarningCode
from hacore.core.findings.traits import Severity, Subject
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.node.config.machine import CONFIG_NAME, Config, PeerSettings, WatchdogDevice
from hacore.node.config.store_backends import STORE_ENGINES
from hacore.node.history.event_types import ERROR, EVENTS, INFO, NOTICE, STATE_SEVERITY, WARNING
from hacore.node.watchdogs.watchdog_info import DRIVERS
from hacore_lab.diagrams.dot import group_states
from hacore_lab.diagrams.render import markdown_table
from tools.pages.interfaces import interface_pages
from tools.pages.model import declarations_page, model_page

NOTICE_TEXT = "<!-- Generated from the program by `make docs`; do not edit. -->"
SEVERITY_NAMES = {ERROR: "error", WARNING: "warning", NOTICE: "notice", INFO: "info"}
BACKENDS = STORE_ENGINES.load_all()[0]


def reference_pages() -> dict[str, str]:
    """Return the text of each page by its file name."""
    pages = {
        "exit-codes.md": ("Exit codes", _exit_codes_page()),
        "hacore-toml.md": (CONFIG_NAME, _config_page()),
        "settings.md": ("Settings", _settings_page()),
        "states.md": ("States", _states_page()),
        "events.md": ("Events", _events_page()),
        "codes.md": ("Codes of warnings", _codes_page()),
        "documents.md": ("Documents in the store", _documents_page()),
        "metrics.md": ("Metrics", _metrics_page()),
        "model.md": ("Events and fields of the model", model_page()),
        "declarations.md": ("What the checks cover of each fact and action", declarations_page()),
        "watchdog-drivers.md": ("Watchdog drivers", _watchdog_drivers_page()),
    }
    return interface_pages() | {
        name: "\n".join((NOTICE_TEXT, f"# {title}", "", *lines)).rstrip() + "\n"
        for name, (title, lines) in pages.items()
    }


def write_pages(directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in reference_pages().items():
        (directory / name).write_text(text)


# ---------------------------------------------------------------------------------------------------- command line


def _all_commands(context: click.Context) -> Iterator[click.Context]:
    """Yield the context of a command, and of all its subcommands."""
    yield context
    group = context.command
    if isinstance(group, click.Group):
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            if command and not command.hidden:
                yield from _all_commands(_context(command, name, context))


def _context(command: click.Command, name: str, parent: click.Context | None = None) -> click.Context:
    return click.Context(command, parent, name, **command.context_settings)


def _exit_codes_page() -> Iterator[str]:
    yield "The first entry applies to all commands that have no entry of their own."
    yield ""
    for context in _all_commands(_context(main, "hacore")):
        if found := re.search(r"Exit codes?:? (.*?)(?=\n\s*\n|\Z)", context.command.help or "", re.DOTALL):
            yield f"- `{context.command_path}`: {' '.join(found[1].split())}"


# --------------------------------------------------------------------------------------------------------- settings


def _config_page() -> Iterator[str]:
    yield f"`DIR/{CONFIG_NAME}` configures one machine. Without this file, DIR is a local cluster on SQLite."
    yield "File names are relative to DIR. What all nodes must agree on is in the [settings](settings.md) instead."
    yield from ("", "## Top level", "", *_struct_table(Config))
    yield from ("", "## [watchdog]", "", *_struct_table(WatchdogDevice))
    yield from ("", "## [peers]", "", f"{PeerSettings.__doc__}", "", *_struct_table(PeerSettings))
    for engine, backend in BACKENDS.items():
        yield from ("", f'## [store] with engine = "{engine}"', "", f"{backend.__doc__}", "", *_struct_table(backend))


def _struct_table(struct: type[msgspec.Struct]) -> Iterable[str]:
    docs = field_docs(struct)
    rows = [
        (f"`{field.name}`", _format_default(field), docs[field.name])
        for field in msgspec.structs.fields(struct)
        if field.name in docs
    ]
    return markdown_table(("key", "default", "meaning"), rows) if rows else ["It has no other keys."]


def _format_default(field: Any) -> str:
    return (
        "required" if field.required else "" if field.default in {"", (), msgspec.NODEFAULT} else f"`{field.default}`"
    )


def _declared_table(settings: Mapping[str, SettingField]) -> Iterable[str]:
    rows = []
    for field in settings.values():
        default = str(field.show(field.default)).lower()
        shown = f"`{default}`" if default else ""
        if field.setting.new_default is not None:
            shown = f"`{str(field.setting.new_default).lower()}`<br>in a cluster created before 0.4: {shown}"
        rows.append((f"`{field.key}`", shown, _describe_values(field), field.setting.help))
    return markdown_table(("setting", "default", "values", "meaning"), rows)


def _describe_values(field: SettingField) -> str:
    setting = field.setting
    if setting.choices:
        return "<br>".join(f"`{value}`: {meaning}" for value, meaning in setting.choices.items())
    names: dict[type, str] = {bool: "`true`, `false`", int: "integer", float: "number", str: "text"}
    if field.is_duration:
        return "duration"
    name = names[field.type]
    return name if setting.minimum is None else f"{name}, from {setting.minimum:g}"


def _settings_page() -> Iterator[str]:
    yield from ("## Services", "")
    yield "These are the keys of a service in the cluster file, besides its [rules](../services.md#rules)."
    yield "`hacore add` and `hacore set` have an option for each: `max_restart` is `--max-restart`."
    yield ""
    state = SERVICE_SETTINGS["state"]
    state = replace(state, setting=Setting(state.setting.help, choices=STATE_MEANINGS))
    yield from _declared_table(SERVICE_SETTINGS | {"state": state})
    yield from ("", "## Cluster", "")
    yield "`hacore cluster set` changes these settings. In the cluster file, they are in the table `settings`."
    yield ""
    yield from _declared_table({name: field for name, field in SETTINGS.items() if not name.startswith(TIMING)})
    yield from ("", "## Timing", "")
    yield "These settings can be [changed on a running cluster](../fencing.md#change-the-timing)."
    yield "The defaults depend on the store. hacore derives all other timeouts: see `hacore cluster timing --verbose`."
    yield ""
    timings = [Timing(**backend.timing).settings() for backend in BACKENDS.values()]
    rows = []
    for name, field in SETTINGS.items():
        if name == PRESET:
            meaning = f"{field.setting.help}<br>{_describe_values(field)}"
            rows.append((f"`{name}`", *(f"`{find_preset(timing)}`" for timing in timings), meaning))
        elif name.startswith(TIMING):
            defaults = (f"`{format_duration(timing[field.name])}`" for timing in timings)
            rows.append((f"`{name}`", *defaults, field.setting.help))
    yield from markdown_table(("setting", *BACKENDS, "meaning"), rows)


# ------------------------------------------------------------------------------------------------- what is reported


def _states_page() -> Iterator[str]:
    yield "`hacore status`, the status page and the metrics show these states. `status` writes `failed` as `FAILED`."
    for title, kind in {"Services": ServiceState, "Nodes": NodeState}.items():
        yield from ("", f"## {title}", "")
        yield from markdown_table(("state", "meaning"), ((f"`{it}`", field_docs(kind)[it.name]) for it in kind))
    yield from ("## States of the protocol", "", "You meet these only in `hacore status --verbose` and in events.")
    for name in ("service", "node", "lrm", "crm"):
        table = TABLES[name]
        yield from (
            "",
            f"### The {name} table",
            "",
            f"[Its page](../../diagrams/{name}/README.md) explains them in full.",
            "",
        )
        states = ((f"`{shown}`", members[0].sentence) for shown, members in group_states(table).items())
        yield from markdown_table(("state", "meaning"), states)


def _events_page() -> Iterator[str]:
    yield "Daemons write events to the journal (stderr) and pass them to the `notify` command of"
    yield f"[{CONFIG_NAME}](hacore-toml.md)."
    yield ""
    yield from markdown_table(
        ("event", "severity", "fields", "meaning"),
        (
            (
                f"`{name}`",
                _event_severity(name),
                ", ".join(f"`{field}`" for field in event.fields.split()),
                event.meaning,
            )
            for name, event in EVENTS.items()
        ),
    )


def _event_severity(name: str) -> str:
    by_state = (
        f"{SEVERITY_NAMES[level]} if `to={to}`" for (event, to), level in STATE_SEVERITY.items() if event == name
    )
    return "; ".join(chain(by_state, [SEVERITY_NAMES[EVENTS[name].severity]]))


CODES_INTRODUCTION = """\
Messages may be reworded in any release. Codes keep their name and their meaning, so use codes in scripts and alerts.
Later releases may add codes.

## Warnings

| where | how |
|---|---|
| command line | `hacore status --json`: each entry of `warnings` has `code`, `subject` and `text` |
| Prometheus | `hacore_warning{code="service_error",subject="proc:web"}` is 1 while the warning applies |
| [Python](api.md) | `cluster.status().warnings` and the `warnings` of each operation, with the enum `WarningCode` |

The `text` consists of `problem`, `cause`, `outlook` and `remedy`, which are fields, too. The subject is empty for the
whole cluster. `hacore why` and `start` give the obstacles as reasons. `hacore doctor` fails for a failure.
An operation that adds or changes a service returns the warnings about that service.

One fault may cause many warnings. The field `problems` and the metric `hacore_problem` have one entry per cause, with
its [level](../troubleshoot.md#problems-and-their-levels) and the code of the warning nearest to the cause.
"""
MACHINE_INTRODUCTION = """\
## Problems of one machine

`hacore doctor` shows the warnings above, and these. With `--json`, each entry also has a `level`, which is `fail` if
the problem is a failure, and otherwise `warn`.
"""


def _codes_page() -> Iterator[str]:
    yield CODES_INTRODUCTION
    yield from _warnings_table(code for code in WarningCode if code.is_warning and code.subject is not Subject.MACHINE)
    yield from ("", "The following codes occur only in the warnings of an operation.", "")
    yield from _warnings_table(code for code in WarningCode if code.severity is Severity.ADVICE)
    yield from ("", MACHINE_INTRODUCTION)
    yield from _warnings_table(code for code in WarningCode if code.subject is Subject.MACHINE)


def _warnings_table(codes: Iterable[WarningCode]) -> Iterable[str]:
    meanings, rows = field_docs(WarningCode), []
    for code in codes:
        subject = "" if code.subject is Subject.CLUSTER else code.subject
        kind = "obstacle" if code.is_waited_for else "failure" if code.severity is Severity.FAILURE else ""
        rows.append((f"`{code}`", subject, kind, meanings[code.name].replace("](", "](../")))  # links start from docs/
    return markdown_table(("code", "subject", "kind", "meaning"), rows)


DOCUMENTS_INTRODUCTION = """\
`hacore cluster document` shows these JSON documents, and the column *repair* shows what else it may do to each.
Their format is internal, so scripts should use the [JSON output](json.md) of commands instead.

A service that is removed and added again inherits no crashes, problems or second copies. But the records of replicas
and timers stay, because otherwise outdated data could be used, or a job could run twice.
"""


def _documents_page() -> Iterator[str]:
    yield DOCUMENTS_INTRODUCTION
    meanings = field_docs(Lifetime)
    yield from markdown_table(
        ("lifetime", "meaning"), [(lifetime.value, meanings[lifetime.name]) for lifetime in Lifetime]
    )
    rows = []
    for kind in DOCUMENT_TYPES:
        type_name = _format_type(kind.type)
        rows.append(
            (f"`{kind.key}`", kind.content, f"`{type_name}`", kind.writer, kind.lifetime.value, kind.repair.value)
        )
    yield from markdown_table(("key", "content", "type", "written by", "lifetime", "repair"), rows)


def _format_type(annotation: object) -> str:
    """Return a type as it is written in the code, without the names of modules."""
    if isinstance(annotation, type):
        return annotation.__name__
    return re.sub(r"\w+\.", "", str(annotation))


def _metrics_page() -> Iterable[str]:
    yield "`hacore cluster metrics` prints them in Prometheus's format, or serves them over HTTP."
    yield ""
    yield from markdown_table(
        ("metric", "type", "labels", "meaning"),
        (
            (
                f"`{name}`",
                "counter" if name.endswith("_total") else "gauge",
                ", ".join(f"`{label}`" for label in metric.labels.split()),
                metric.meaning,
            )
            for name, metric in METRICS.items()
        ),
    )


def _watchdog_drivers_page() -> Iterator[str]:
    yield "How hacore expects the kernel's watchdog drivers to behave. `make test-vm` compares this with the drivers."
    yield "Other drivers are expected to follow the [kernel's documentation][1]."
    yield ""
    yield from markdown_table(
        ("module", "identity", "resets after", "its own timeout", "armed by", "reports its options", "facts are in"),
        (
            (
                f"`{driver.module}`",
                identity,
                "one timeout" if driver.timeouts_to_reset == 1 else f"up to {driver.timeouts_to_reset} timeouts",
                f"{driver.min_timeout_s} to {driver.max_timeout_s} s" if driver.max_timeout_s else "see sysfs",
                "opening" if driver.is_armed_by_opening else "the first feeding",
                "yes" if driver.reports_options else "no",
                f"`{driver.shows_facts_in}`" if "/" in driver.shows_facts_in else driver.shows_facts_in,
            )
            for identity, driver in DRIVERS.items()
        ),
    )
    yield "If a driver needs two timeouts, hacore sets half of `hardware_s`."
    yield from ("", "Sources, in the kernel's source code:", "")
    yield from (f"- `{driver.module}`: {driver.source}" for driver in DRIVERS.values())
    yield from ("", "[1]: https://docs.kernel.org/watchdog/watchdog-api.html")


if __name__ == "__main__":
    write_pages(Path(*sys.argv[1:] or ["docs/reference"]))
