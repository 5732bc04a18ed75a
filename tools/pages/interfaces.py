"""The generated parts of the pages about the Python API and ``--json``.

These pages are written by hand, except for what stands between ``<!-- generated: NAME -->`` and ``<!-- end -->``.
"""

import inspect
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from pkgutil import resolve_name
from typing import NamedTuple

from msgspec import Struct, structs

from hacore.admin.api.cluster import Cluster
from hacore.admin.cli.output import field_docs
from hacore.admin.cli.results import Change
from hacore.core import errors
from hacore.core.operations import driver
from hacore_lab.diagrams.render import markdown_table

REFERENCE = Path(__file__).parents[2] / "docs/reference"
GENERATED_PART = re.compile(r"(<!-- generated: ([\w ]+) -->\n).*?(<!-- end -->)", re.DOTALL)


def interface_pages() -> dict[str, str]:
    """Return the text of each page by its file name, with its generated parts renewed."""
    return {name: GENERATED_PART.sub(_renew_part, (REFERENCE / name).read_text()) for name in ("api.md", "json.md")}


def _renew_part(part: re.Match[str]) -> str:
    beginning, name, end = part.groups()
    text = "\n".join(PARTS[name]()).strip()
    return f"{beginning}\n{text}\n\n{end}"


def _to_markdown(docstring: str) -> str:
    """Return a docstring in one line, with the code spans of Markdown."""
    text = re.sub(r":(?:meth|class|func|attr|mod):`", "`", docstring).replace("``", "`")
    return " ".join(text.split())


def _summarize(member: object) -> str:
    """Return the first paragraph of the docstring."""
    return _to_markdown((inspect.getdoc(member) or "").partition("\n\n")[0])


def _format_names(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _read_field_docs(kind: type) -> dict[str, str]:
    """Return the docstrings of a class's fields, including the inherited ones."""
    docs: dict[str, str] = {}
    for base in reversed(kind.__mro__):
        if base.__module__.startswith("hacore"):
            docs |= field_docs(base)
    return {name: _to_markdown(text) for name, text in docs.items()}


def _format_field(name: str, meaning: str) -> str:
    return f"- `{name}`: {meaning}" if meaning else f"- `{name}`"


# ------------------------------------------------------------------------------------------------------- Python API

METHOD_COMMANDS = {
    "open": "",
    "close": "",
    "status": "status",
    "why": "why",
    "history": "history",
    "plan": "plan",
    "config": "",
    "add": "add",
    "change": "set",
    "remove": "remove",
    "start": "start",
    "accept_disk": "start --accept-disk",
    "restart": "restart",
    "stop": "stop",
    "move": "move",
    "choose_target": "move",
    "cancel_move": "move --cancel",
    "drill": "drill",
    "export": "export",
    "apply": "apply",
    "apply_edits": "edit",
    "rules": "",
    "add_rule": "cluster rule",
    "remove_rule": "cluster rule --remove",
    "settings": "",
    "change_settings": "cluster set",
    "pause": "cluster pause",
    "resume": "cluster resume",
    "shutdown": "cluster shutdown",
    "cancel_shutdown": "cluster shutdown --cancel",
    "documents": "cluster document",
    "drain": "node drain",
    "resume_node": "node resume",
    "dismiss": "node dismiss",
    "members": "",
    "check_member": "",
    "add_member": "node add",
    "remove_member": "node remove",
    "replace_member": "node add --replace --yes",
    "add_fence_device": "node device",
    "remove_fence_devices": "node device --remove",
    "query_fence_devices": "node device",
    "check_fencing": "",
    "fence": "node fence --yes",
    "confirm_off": "node fence --already-off --yes",
    "accept_loss": "node accept-loss --yes",
}
"""Each method of ``Cluster``, in the order of the page, with the command that calls it."""

RESULTS = (
    "hacore.admin.api.control:Operation",
    "hacore.admin.api.write_path:Applied",
    "hacore.admin.api.service_edits:Addition",
    "hacore.admin.api.cluster:Planner",
    "hacore.admin.api.file_edits:Export",
    "hacore.admin.api.members:Membership",
    "hacore.admin.api.repairs:Documents",
)
"""The results that no command prints as they are, so that the page about ``--json`` lacks them."""

FUNCTION_COMMANDS = {
    "machine.template.ensure_config": "cluster create --endpoint",
    "machine.credentials.create_credentials": "cluster certificates",
    "machine.credentials.rotate_credentials": "cluster certificates",
    "api.members.create_cluster": "cluster create",
    "api.setup.create.create_first_node": "cluster create",
    "api.setup.invitation.invite": "node invite",
    "api.setup.invitation.format_invitation": "node invite",
    "api.setup.invitation.fetch_invitation": "node join",
    "api.setup.invitation.parse_invitation": "node join",
    "api.setup.join.join_cluster": "node join",
    "api.setup.witness.invite_witness": "node invite --witness",
    "api.setup.witness.admit_witness": "node invite --witness",
    "api.setup.witness.join_as_witness": "node join",
    "api.setup.stolen_machine.StolenMachineRemoval": "node remove --stolen",
    "api.setup.recover.recover_store": "cluster recover",
    "api.setup.backup.save_backup": "cluster backup",
    "api.setup.backup.read_backup": "cluster restore",
    "api.setup.backup.restore_backup": "cluster restore",
    "api.redundancy.check_redundancy": "plan failures",
    "api.doctor.run_checks": "doctor",
    "api.timing.preview_timing": "cluster timing",
    "api.update.update_node": "node update",
    "api.update.update_all_nodes": "node update --rolling",
    "api.update.switch_to_installed": "node update --installed",
    "api.update.clear_update_marker": "node update",
    "api.notifications.send_notification": "cluster notify",
}
"""The names below ``hacore.admin`` that belong to the API and need no open ``Cluster``, with their commands."""


def _format_call(function: Callable[..., object]) -> str:
    """Return the name and the parameters, with their defaults but without their types."""
    parameters = []
    for parameter in inspect.signature(function).parameters.values():
        if parameter.name != "self":
            default = ... if inspect.isfunction(parameter.default) else parameter.default
            parameters.append(parameter.replace(annotation=parameter.empty, default=default))
    return f"{function.__name__}{inspect.Signature(parameters)}".replace("Ellipsis", "...")


def _list_methods() -> Iterator[str]:
    for name, command in METHOD_COMMANDS.items():
        method = getattr(Cluster, name)
        heading = f"**`{_format_call(method)}`** → `{inspect.signature(method).return_annotation}`"
        if command:
            heading += f", as `hacore {command}`"
        yield f"- {heading}<br>{_to_markdown(inspect.getdoc(method) or '')}"


def _list_results() -> Iterator[str]:
    for path in RESULTS:
        kind = resolve_name(path)
        yield from ("", f"**`{kind.__name__}`**: {_summarize(kind)}", "")
        docs = _read_field_docs(kind)
        for name in inspect.get_annotations(kind):
            if not name.startswith("_"):
                yield _format_field(name, docs.get(name, ""))
        for name, member in vars(kind).items():
            if name.startswith("_") or inspect.ismemberdescriptor(member):
                continue
            yield _format_field(_format_call(member) if inspect.isfunction(member) else name, _summarize(member))


def _tabulate_functions() -> Iterator[str]:
    rows = []
    for path, command in FUNCTION_COMMANDS.items():
        name = f"hacore.admin.{path}"
        rows.append((f"`{name}`", f"`hacore {command}`", _summarize(resolve_name(name))))
    return markdown_table(("function", "command", "meaning"), rows)


def _tabulate_errors() -> Iterator[str]:
    rows = []
    for name, kind in vars(errors).items():
        if isinstance(kind, type) and issubclass(kind, errors.HacoreError) and kind is not errors.HacoreError:
            rows.append((f"`{name}`", _format_names(base.__name__ for base in kind.__bases__), _summarize(kind)))
    return markdown_table(("error", "derives from", "meaning"), rows)


# ---------------------------------------------------------------------------------------------------------- drivers


def _list_own_members(kind: type) -> Iterator[tuple[str, bool, str]]:
    """Yield the name of each attribute and method that the class declares, whether it is required, and its meaning."""
    docs = _read_field_docs(kind)
    for name in inspect.get_annotations(kind):
        yield name, not hasattr(kind, name), docs[name]
    for name in vars(kind):
        method = getattr(kind, name)
        if inspect.isfunction(method) and not name.startswith("_"):
            yield _format_call(method), getattr(method, "__isabstractmethod__", False), _summarize(method)


def _tabulate_members(kind: type) -> Iterator[str]:
    rows = []
    for name, is_required, meaning in _list_own_members(kind):
        rows.append((f"`{name}`", "yes" if is_required else "no", meaning))
    return markdown_table(("attribute or method", "required", "meaning"), rows)


def _tabulate_capabilities() -> Iterator[str]:
    rows = []
    for kind in driver.ServiceDriver.__subclasses__():
        if kind.__module__ != driver.__name__:
            continue
        required, optional = list[str](), list[str]()
        for call, is_required, _ in _list_own_members(kind):
            names = required if is_required else optional
            names.append(call.partition("(")[0])
        rows.append((f"`{kind.__name__}`", _summarize(kind), _format_names(required), _format_names(optional)))
    return markdown_table(("class", "meaning", "required", "optional"), rows)


# ------------------------------------------------------------------------------------------------------------- JSON


class JsonAnswer(NamedTuple):
    """The class whose fields some commands print."""

    commands: Sequence[str]
    path: str
    """The class, as MODULE:NAME."""
    remark: str = ""
    added: Sequence[str] = ()
    """The properties that are printed like fields."""
    omitted: Sequence[str] = ()
    """The fields that are not printed."""


CLI, LAB = "hacore.admin.cli", "hacore_lab.cli"
CHANGES = (
    JsonAnswer(
        ["apply", "set", "start", "stop", "restart", "remove", "cluster set", "cluster rule"],
        f"{CLI}.plan_commands:ConfigurationChange",
        "and `node device` with an agent or `--remove`",
    ),
    JsonAnswer(["add"], f"{CLI}.service_commands:ServiceAddition"),
    JsonAnswer(["move"], f"{CLI}.control_commands:MoveChange"),
    JsonAnswer(["move --dry-run", "node drain --dry-run"], f"{CLI}.plan_commands:Preview"),
    JsonAnswer(
        ["node join", "cluster create", "cluster restore", "cluster recover"], f"{CLI}.setup_commands:SetupChange"
    ),
    JsonAnswer(
        ["node add", "node remove"], f"{CLI}.setup_commands:MembershipChange", "and `cluster create` without addresses"
    ),
    JsonAnswer(["node update --rolling"], f"{CLI}.update_commands:NodeUpdate"),
    JsonAnswer(["node dismiss"], f"{CLI}.service_commands:Dismissal"),
    JsonAnswer(["cluster backup"], f"{CLI}.recovery_commands:BackupChange"),
    JsonAnswer(["cluster certificates"], f"{CLI}.certificate_commands:Certificates"),
    JsonAnswer(["protocol diagram"], f"{LAB}.protocol_commands:DiagramChange", "for which `--check` is the dry run"),
    JsonAnswer(["protocol tables --tla"], f"{LAB}.protocol_commands:ExportChange"),
)
REPORTS = (
    JsonAnswer(
        ["status"],
        "hacore.admin.api.status_reader:ClusterStatus",
        added=["outdated"],
        omitted=["service_states", "node_states"],
    ),
    JsonAnswer(["status"], "hacore.admin.explain.summary:Summary", "in its field `summary`"),
    JsonAnswer(["why"], "hacore.admin.explain.why:Answer"),
    JsonAnswer(["history"], "hacore.admin.api.history:HistoryReport"),
    JsonAnswer(["plan node-down"], "hacore.core.manager.dry_run:Plan"),
    JsonAnswer(["plan failures"], "hacore.admin.api.redundancy:Redundancy", added=["is_met", "protected"]),
    JsonAnswer(["doctor"], f"{CLI}.status_commands:DoctorFinding", "in each entry of its list"),
    JsonAnswer(["drill"], "hacore.admin.api.drill:DrillReport", "in each entry of its list"),
    JsonAnswer(["node device NODE"], "hacore.admin.api.node_queries:DeviceStatus", "in each entry of its list"),
    JsonAnswer(["node watchdog"], f"{CLI}.watchdog_commands:Watchdogs"),
    JsonAnswer(["cluster timing"], f"{CLI}.timing_commands:TimingReport"),
    JsonAnswer(["cluster timing --synthesise"], f"{LAB}.shortest_timeouts:ShortestTimeouts"),
    JsonAnswer(["cluster document"], f"{CLI}.configuration_commands:DocumentList"),
    JsonAnswer(["cluster document KEY"], f"{CLI}.configuration_commands:DocumentPart"),
    JsonAnswer(["cluster restore --check"], f"{CLI}.recovery_commands:BackupContent"),
    JsonAnswer(["sim run"], f"{LAB}.sim_commands:ScenarioReport"),
    JsonAnswer(["sim faults"], f"{LAB}.sim_commands:CampaignReport"),
    JsonAnswer(["protocol mutants"], f"{LAB}.protocol_commands:MutantReport"),
    JsonAnswer(["protocol mutants"], f"{LAB}.protocol_commands:MutantVerdict", "in each entry of `mutants`"),
    JsonAnswer(["protocol trace"], f"{LAB}.sim_commands:TraceReport"),
)


def describe_json_fields(answer: JsonAnswer) -> dict[str, str]:
    """Return the meaning of each field by its name in JSON, except for the fields that all changes have."""
    kind: type[Struct] = resolve_name(answer.path)
    omitted = {*answer.omitted}
    if issubclass(kind, Change):
        omitted.update(Change.__struct_fields__)
    docs = _read_field_docs(kind)
    meanings = {name: _summarize(getattr(kind, name)) for name in answer.added}
    for field in structs.fields(kind):
        if field.name not in omitted:
            meanings[field.encode_name] = docs.get(field.name, "")
    return meanings


def _list_json_fields(answers: Iterable[JsonAnswer]) -> Iterator[str]:
    for answer in answers:
        heading = f"**{_format_names(f'hacore {command}' for command in answer.commands)}**"
        if answer.remark:
            heading += f", {answer.remark}"
        yield from ("", f"{heading}:", "")
        meanings = describe_json_fields(answer)
        if self_explaining := [name for name, meaning in meanings.items() if not meaning]:
            yield f"- {_format_names(self_explaining)}"
        for name, meaning in meanings.items():
            if meaning:
                yield _format_field(name, re.sub(r"\bNone\b", "`null`", meaning))


PARTS: dict[str, Callable[[], Iterable[str]]] = {
    "methods": _list_methods,
    "results": _list_results,
    "functions": _tabulate_functions,
    "errors": _tabulate_errors,
    "driver": lambda: _tabulate_members(driver.ServiceDriver),
    "capabilities": _tabulate_capabilities,
    "changes": lambda: _list_json_fields(CHANGES),
    "reports": lambda: _list_json_fields(REPORTS),
}
