"""The operator of all test clusters. It runs the real commands, and decodes their JSON into hacore's own types.

So a test fails if it names a field or a code which is gone, and new wording breaks no test.
tests/unit/admin/cli/test_cluster_operator.py runs each method on a cluster without processes.
"""

from __future__ import annotations

import json
import shlex
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Literal, TypeAlias, TypedDict, TypeVar, Unpack

import msgspec
import pytest

from hacore.admin.api.drill import DrillReport
from hacore.admin.api.history import HistoryEntry, HistoryReport
from hacore.admin.api.node_queries import DeviceStatus, PeerStatus
from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.api.watchdog_checks import FeedTest
from hacore.admin.cli.configuration_commands import DocumentPart
from hacore.admin.cli.control_commands import MoveChange
from hacore.admin.cli.json_output import ErrorAnswer, ErrorKind, ErrorReport
from hacore.admin.cli.plan_commands import Preview
from hacore.admin.cli.results import Change
from hacore.admin.cli.setup_commands import MembershipChange, SetupChange
from hacore.admin.cli.status_commands import DoctorFinding
from hacore.admin.cli.timing_commands import TimingReport
from hacore.admin.cli.update_commands import NodeUpdate
from hacore.admin.cli.watchdog_commands import Watchdogs
from hacore.admin.explain.why import Answer
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.manager.dry_run import Plan
from hacore.core.protocol.requests import JSON

T = TypeVar("T")

Run: TypeAlias = Callable[[Sequence[str]], subprocess.CompletedProcess[str]]
"""Runs `hacore` with these arguments until it exits, and captures its output."""

WHOLE_HISTORY = 100_000
"""More entries than a history keeps."""


def _read_error(stdout: str) -> ErrorReport | None:
    """Return the field ``error`` of an answer; None if the output is no JSON object with that field."""
    try:
        return msgspec.json.decode(stdout, type=ErrorAnswer).error
    except msgspec.DecodeError:
        return None


class CommandError(Exception):
    """A command was refused, or has failed. ``kind`` is None if it has printed no error in JSON."""

    def __init__(self, arguments: Sequence[str], done: subprocess.CompletedProcess[str], context: str) -> None:
        command = shlex.join(["hacore", *arguments])
        super().__init__(f"`{command}` exited with {done.returncode}\n{done.stdout}{done.stderr}{context}")
        error = _read_error(done.stdout)
        self.exit_code = done.returncode
        self.kind = error.kind if error else None
        self.message = error.message if error else " ".join(done.stderr.split())


@contextmanager
def expect_error(kind: ErrorKind, *names: str) -> Iterator[None]:
    """Check that a command in the block fails with this kind of error, and that its message has all these names."""
    with pytest.raises(CommandError) as raised:
        yield
    assert raised.value.kind is kind, raised.value
    assert [name for name in names if name not in raised.value.message] == [], raised.value


def quote(words: str) -> str:
    """Mark words of hacore that a slow test needs, because no field has their fact.

    tests/project/test_system_tests.py fails as soon as hacore's source lacks them.
    """
    return words


class Outage(msgspec.Struct, frozen=True):
    """The answer of `status` while the store does not answer."""

    peers: dict[str, PeerStatus] = {}
    warnings: list[Finding] = []


class Waiting(TypedDict, total=False):
    """How long a command waits for its outcome. By default, it waits as long as the services' timeouts allow."""

    no_wait: bool
    timeout: float


class Rules(TypedDict, total=False):
    """The options that both a service and a rule have. Several names are separated by commas."""

    prefer: str
    avoid: str
    requires: str
    after: str


class ServiceOptions(Waiting, Rules, total=False):
    """The options of `add` and `set`. Durations are in seconds."""

    command: str
    user: str
    only_on: str
    never_on: str
    together: str
    apart: str
    needs: str
    members: str
    holds: Sequence[str]
    set: Mapping[str, object]
    secret: Mapping[str, object]
    state: Literal["started", "stopped", "unmanaged"]
    max_restart: int
    failback: bool
    fence_if_stuck: bool
    if_isolated: Literal["reset", "kill", "default"]
    shared_storage: bool
    local_data: bool
    comment: str
    memory: str
    cpus: float
    priority: int
    rebalance: bool
    crash_limit: int
    restart_delay: float
    stop_timeout: float
    health_command: str
    health_http: str
    health_tcp: str
    health_interval: float
    health_timeout: float
    health_retries: int
    health_start_period: float
    health_member: str
    no_healthcheck: bool
    dry_run: bool


class RuleOptions(Rules, total=False):
    """The options of `cluster rule`. Durations are in seconds."""

    strict: bool
    timeout: float
    together: bool
    apart: bool


_NEGATABLE_FLAGS = frozenset({"failback", "fence_if_stuck", "shared_storage", "rebalance"})


def _format_options(options: Mapping[str, object]) -> Iterator[str]:
    """Yield the arguments for options that are given as keywords. None leaves an option out."""
    for key, value in options.items():
        name = key.replace("_", "-")
        match value:
            case True:
                yield f"--{name}"
            case False if key in _NEGATABLE_FLAGS:
                yield f"--no-{name}"
            case False | None:
                pass
            case Mapping():
                yield from (f"--{name}={setting}={text}" for setting, text in value.items())
            case list() | tuple():
                yield from (f"--{name}={item}" for item in value)
            case _:
                yield f"--{name}={value}"


def _decode_status(report: dict[str, Any]) -> ClusterStatus:
    """Reverse ``ClusterStatus.to_json``. Only a service's ``requested`` keeps the operator's word."""
    for subjects, states in (("services", "service_states"), ("nodes", "node_states")):
        report[states] = {name: subject["state"] for name, subject in report[subjects].items()}
        for subject in report[subjects].values():
            subject["state"] = subject["protocol_state"]
    return msgspec.convert(report, ClusterStatus)


def _decode_plan(plan: dict[str, Any]) -> Plan:
    """Reverse ``dump_plan``."""
    plan["events"] = [{"kind": fields.pop("event"), "fields": fields} for fields in plan["events"]]
    return msgspec.convert(plan, Plan)


def select_subjects(conditions: Sequence[Finding], code: WarningCode) -> list[str]:
    """Return the subjects of the conditions that have this code."""
    return [condition.subject for condition in conditions if condition.code is code]


def has_condition(conditions: Sequence[Finding], code: WarningCode, subject: str, *names: str) -> bool:
    """Whether one of the conditions has this code and subject, and all these names in its text."""
    texts = [condition.text for condition in conditions if (condition.code, condition.subject) == (code, subject)]
    return any(all(name in text for name in names) for text in texts)


def has_warning(status: ClusterStatus, code: WarningCode, subject: str, *names: str) -> bool:
    """Whether the status has this warning, and the warning's text has all these names."""
    return has_condition(status.warnings, code, subject, *names)


class Operator:
    """Has one method per command. Each raises CommandError if the command is refused or fails.

    Keywords are named like the command's options. ``describe`` returns a text that is added to each error.
    """

    def __init__(self, run: Run, describe: Callable[[], str] = str) -> None:
        self._run = run
        self._describe = describe

    def _call(self, *words: str, rest: Sequence[str] = (), is_check: bool = False, **options: object) -> str:
        """Return the output of a command. With ``is_check``, a negative result is an answer, and no error."""
        arguments = [*words, *_format_options(options), *rest]
        done = self._run(arguments)
        if done.returncode == 0:
            return done.stdout
        error = _read_error(done.stdout)
        is_negative = error.kind is ErrorKind.CHECK_FAILED if error else done.stdout.startswith("[")
        if is_check and is_negative:
            return done.stdout
        raise CommandError(arguments, done, self._describe())

    def _ask(self, kind: type[T], *words: str, **options: Any) -> T:
        return msgspec.json.decode(self._call(*words, json=True, **options), type=kind)

    def _change(self, *words: str, **options: Any) -> Change:
        return self._ask(Change, *words, **options)

    # ------------------------------------------------------------------------------------------------------ looking

    def status(self) -> ClusterStatus:
        """Return the status. Raises CommandError if the store does not answer."""
        return _decode_status(json.loads(self._call("status", json=True)))

    def try_status(self) -> ClusterStatus | None:
        """Return the status; None if the store does not answer, or the command cannot run."""
        try:
            return self.status()
        except CommandError as error:
            if error.kind is ErrorKind.INTERNAL:
                raise
            return None

    def outage(self) -> Outage | None:
        """Return what `status` finds out without the store; None if the store answers."""
        done = self._run(["status", "--json"])
        return msgspec.json.decode(done.stdout or "{}", type=Outage) if done.returncode else None

    def warnings(self, code: WarningCode) -> dict[str, Finding]:
        """Return the warnings of `status` that have this code, by subject."""
        return {warning.subject: warning for warning in self.status().warnings if warning.code is code}

    def dismiss_untested_watchdogs(self, status: ClusterStatus) -> None:
        """Dismiss these warnings of a status. A refusal is ignored, because the next status shows them again."""
        if nodes := select_subjects(status.warnings, WarningCode.WATCHDOG_UNTESTED):
            with suppress(CommandError):
                self.dismiss(*nodes)

    def list_warnings(self) -> list[Finding]:
        """Return all warnings of `status`, whether or not the store answers."""
        done = self._run(["status", "--json"])
        return msgspec.json.decode(done.stdout or "{}", type=Outage).warnings

    def why(self, *subject: str) -> Answer:
        """Explain a service, a node or, without an argument, the cluster."""
        return self._ask(Answer, "why", *subject)

    def history(self, *subject: str, event: str | None = None, verbose: bool = False) -> list[HistoryEntry]:
        """Return all entries, the oldest first; with ``event``, only the entries of that kind."""
        report = self._ask(HistoryReport, "history", *subject, limit=WHOLE_HISTORY, verbose=verbose)
        return [entry for entry in report.entries if event in {None, entry.event}]

    def doctor(self) -> list[DoctorFinding]:
        """Return the findings, also if one of them is a failure."""
        return self._ask(list[DoctorFinding], "doctor", is_check=True)

    def pass_doctor(self) -> list[DoctorFinding]:
        """Return the findings. Raises CommandError if one of them is a failure."""
        return self._ask(list[DoctorFinding], "doctor")

    def export(self, *sid: str, secrets: bool = False) -> dict[str, Any]:
        """Return the tables of the cluster file."""
        return self._ask(dict[str, Any], "export", *sid, secrets=secrets)

    def plan_node_down(self, node: str) -> Plan:
        """Return the effects of the node's failure, also if a service would not survive it."""
        return _decode_plan(self._ask(dict[str, Any], "plan", "node-down", node, is_check=True))

    def plan_drain(self, node: str) -> Plan:
        """Return the effects of `node drain`, also if that could not end."""
        return _decode_plan(self._ask(Preview, "node", "drain", node, dry_run=True, is_check=True).plan)

    def timing(self, *, preset: str | None = None) -> TimingReport:
        return self._ask(TimingReport, "cluster", "timing", preset=preset)

    def watchdogs(self) -> Watchdogs:
        """Return this machine's watchdogs, also if hacore can use none."""
        return self._ask(Watchdogs, "node", "watchdog", is_check=True)

    def logs(self, sid: str, *, lines: int | None = None, node: str | None = None) -> str:
        """Return the output of a service, which has no JSON form."""
        return self._call("logs", sid, lines=lines, node=node)

    def drill(self, *sid: str, timeout: float | None = None) -> list[DrillReport]:
        """Return the reports of a drill, also if it has not passed."""
        return self._ask(list[DrillReport], "drill", *sid, yes=True, timeout=timeout, is_check=True)

    def metrics(self) -> dict[str, float]:
        """Return the samples by their name and labels, such as ``hacore_node_online{node="node1"}``."""
        lines = self._call("cluster", "metrics").splitlines()
        samples = (line.rpartition(" ") for line in lines if not line.startswith("#"))
        return {name: float(value) for name, _, value in samples}

    # ----------------------------------------------------------------------------------------------------- services

    def add(
        self,
        sid: str,
        *,
        node: str | None = None,
        ip: str | None = None,
        disk: str | None = None,
        **options: Unpack[ServiceOptions],
    ) -> Change:
        return self._change("add", sid, node=node, ip=ip, disk=disk, **options)

    def set(
        self, sid: str, *, restart: Literal["now", "later"] | None = None, **options: Unpack[ServiceOptions]
    ) -> Change:
        return self._change("set", sid, restart=restart, **options)

    def remove(self, sid: str, *, stop: bool = False, leave_running: bool = False) -> Change:
        return self._change("remove", sid, stop=stop, leave_running=leave_running)

    def start(self, sid: str, **waiting: Unpack[Waiting]) -> Change:
        return self._change("start", sid, **waiting)

    def stop(self, sid: str, **waiting: Unpack[Waiting]) -> Change:
        return self._change("stop", sid, **waiting)

    def restart(self, sid: str, *, dry_run: bool = False, **waiting: Unpack[Waiting]) -> Change:
        return self._change("restart", sid, dry_run=dry_run, **waiting)

    def move(
        self, sid: str, *node: str, restart: bool = False, leave_data: bool = False, **waiting: Unpack[Waiting]
    ) -> MoveChange:
        return self._ask(MoveChange, "move", sid, *node, restart=restart, leave_data=leave_data, **waiting)

    def cancel_move(self, sid: str, **waiting: Unpack[Waiting]) -> Change:
        return self._change("move", sid, cancel=True, **waiting)

    def apply(
        self,
        path: Path | str,
        *,
        prune: bool = False,
        stop: bool = False,
        restart: Literal["now", "later"] | None = None,
        **waiting: Unpack[Waiting],
    ) -> Change:
        return self._change("apply", str(path), prune=prune, stop=stop, restart=restart, **waiting)

    def add_rule(self, name: str, *sids: str, **options: Unpack[RuleOptions]) -> Change:
        return self._change("cluster", "rule", name, *sids, **options)

    def remove_rule(self, name: str) -> Change:
        return self._change("cluster", "rule", name, remove=True)

    # -------------------------------------------------------------------------------------------------------- nodes

    def drain(self, node: str, *, leave_data: bool = False, **waiting: Unpack[Waiting]) -> Change:
        return self._change("node", "drain", node, leave_data=leave_data, **waiting)

    def resume_node(self, node: str, **waiting: Unpack[Waiting]) -> Change:
        return self._change("node", "resume", node, **waiting)

    def fence(self, node: str, *, already_off: bool = False, **waiting: Unpack[Waiting]) -> Change:
        return self._change("node", "fence", node, already_off=already_off, yes=True, **waiting)

    def update_node(self, node: str, *command: str) -> Change:
        return self._change("node", "update", node, rest=["--", *command])

    def update_all_nodes(self, *command: str, via: str | None = None) -> NodeUpdate:
        return self._ask(NodeUpdate, "node", "update", rolling=True, via=via, rest=["--", *command])

    def switch_to_installed(self) -> Change:
        return self._change("node", "update", installed=True)

    def clear_update(self, node: str) -> Change:
        return self._change("node", "update", node, clear=True)

    def add_node(self, node: str, *, replace: bool = False) -> Change:
        return self._change("node", "add", node, replace=replace, yes=replace)

    def remove_node(self, node: str, *, stolen: bool = False) -> MembershipChange:
        return self._ask(MembershipChange, "node", "remove", node, stolen=stolen, yes=stolen)

    def join(self, login: str, *, name: str | None = None, replace: bool = False) -> SetupChange:
        return self._ask(SetupChange, "node", "join", login, name=name, replace=replace, yes=replace)

    def add_device(self, node: str, agent: str, *, secret: Mapping[str, object] = {}, **parameters: object) -> Change:
        return self._change("node", "device", node, agent, set=parameters, secret=secret)

    def feed_watchdog(self, *, timeout: float | None = None) -> FeedTest:
        """Run `node watchdog --test`."""
        return self._ask(FeedTest, "node", "watchdog", test=True, timeout=timeout)

    def reset_by_watchdog(self, *, timeout: float | None = None) -> None:
        """Run `node watchdog --reset`, which returns only with an error."""
        self._call("node", "watchdog", reset=True, yes=True, timeout=timeout, json=True)

    def set_power(self, node: str, to: Literal["on", "off", "reset"]) -> Change:
        return self._change("local", "power", node, to)

    def query_devices(self, node: str) -> list[DeviceStatus]:
        """Return the answers of the node's fence devices, also if one does not work."""
        return self._ask(list[DeviceStatus], "node", "device", node, is_check=True)

    def dismiss(self, *names: str) -> Change:
        return self._change("node", "dismiss", *names)

    def claim(self, name: str, *, node: str | None = None) -> Change:
        return self._change("node", "claim", name, node=node)

    def accept_loss(self, name: str, node: str) -> Change:
        return self._change("node", "accept-loss", name, node, yes=True)

    # -------------------------------------------------------------------------------------------------- the cluster

    def create_cluster(self, *nodes: str, preset: str | None = None, timing: Mapping[str, object] = {}) -> Change:
        return self._change("cluster", "create", node=nodes, preset=preset, set=timing)

    def set_settings(self, settings: Mapping[str, object], **waiting: Unpack[Waiting]) -> Change:
        return self._change("cluster", "set", *(f"{name}={value}" for name, value in settings.items()), **waiting)

    def pause(self, *, mode: Literal["freeze", "ignore"] | None = None, **waiting: Unpack[Waiting]) -> Change:
        return self._change("cluster", "pause", mode=mode, **waiting)

    def resume(self, **waiting: Unpack[Waiting]) -> Change:
        return self._change("cluster", "resume", **waiting)

    def shutdown(self, *, cancel: bool = False, timeout: float | None = None) -> Change:
        return self._change("cluster", "shutdown", cancel=cancel, timeout=timeout)

    def repair_store(self) -> Change:
        return self._change("cluster", "repair")

    def back_up(self, path: Path | str) -> Change:
        return self._change("cluster", "backup", str(path))

    def restore(self, path: Path | str) -> SetupChange:
        return self._ask(SetupChange, "cluster", "restore", str(path), yes=True)

    def recover(self) -> SetupChange:
        return self._ask(SetupChange, "cluster", "recover", yes=True)

    def read_document(self, key: str, *path: str, secrets: bool = False) -> Any:
        return self._ask(DocumentPart, "cluster", "document", key, *path, secrets=secrets).value

    def replace_document(self, key: str, *path: str, value: JSON) -> Change:
        return self._change("cluster", "document", key, *path, set=json.dumps(value))

    def delete_document(self, key: str, *path: str) -> Change:
        return self._change("cluster", "document", key, *path, delete=True)
