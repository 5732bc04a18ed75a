"""Slow tests use the typed operator, so that a changed command or sentence fails in `make test`, and not at night."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.repository import ROOT

SYSTEM = ROOT / "tests/system"
EXEMPT_SUITES = {"importing"}
"""They run no command."""

UNTYPED_CALLS = {"run_hacore", "start_hacore", "hacore_command", "run_refused", "run_json", "CliRunner"}
UNTYPED_FILES = {
    "blackbox/lab.py": "it builds its operator",
    "cli/test_corosync.py": "it runs a daemon",
    "cli/test_json_streams.py": "it follows a stream",
    "cli/test_logs.py": "it follows a log",
    "cli/test_metrics_server.py": "it runs a server",
    "cli/test_on_etcd.py": "it uses an editor",
    "cli/test_processes.py": "it tests the command as a process",
    "cluster/test_drills.py": "it sends a signal to a command",
    "etcd/test_authentication.py": "it runs a daemon",
    "guides/guide_cluster.py": "it builds its operator, and types guides",
    "runtime/test_clones.py": "it runs a daemon",
    "runtime/test_cluster.py": "it runs a local cluster",
    "runtime/test_demo.py": "it runs the demo",
    "runtime/test_pmxcfs.py": "it runs a local cluster",
    "runtime/test_update.py": "it kills a command",
    "runtime/test_watchdog_mux.py": "it runs a daemon",
    "vm/guest.py": "it runs in a guest that has no test libraries",
    "vm/test_late_writes.py": "it runs a daemon",
}
"""The files that need a command which the operator cannot run, and why."""

TEXT_FIELDS = {"text", "message", "problem", "cause", "outlook", "remedy"}
SENTENCE = re.compile(r"\b[a-z]+ [a-z]+ [a-z]+\b(?![:\d])")
COMMAND = re.compile(r"`.*`|hacore .*")


def list_files() -> list[Path]:
    return [path for path in SYSTEM.rglob("*.py") if path.relative_to(SYSTEM).parts[0] not in EXEMPT_SUITES]


def list_calls(source: str, *names: str) -> Iterator[ast.Call]:
    """Yield the calls of the functions and methods that have one of these names."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] in names:
            yield node


def find_sentences(source: str) -> Iterator[str]:
    """Yield the literal texts that are searched in a field for humans, and have three words in a row."""
    searched = [argument for call in list_calls(source, "expect_error", "wait_for_warning") for argument in call.args]
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Compare(left=left, comparators=[ast.Attribute(attr=field)]) if field in TEXT_FIELDS:
                searched.append(left)
    for node in searched:
        if isinstance(node, ast.Constant | ast.JoinedStr) and SENTENCE.search(COMMAND.sub("", ast.unparse(node))):
            yield ast.unparse(node)


def test_commands_are_run_by_the_operator() -> None:
    untyped = [path for path in list_files() if any(list_calls(path.read_text(), *UNTYPED_CALLS))]
    assert {str(path.relative_to(SYSTEM)) for path in untyped} == UNTYPED_FILES.keys()


def test_no_sentence_is_asserted() -> None:
    """Assert a code or a field. If none has the fact, mark the words with ``quote``."""
    users = [path for path in list_files() if re.search(r"\boperator\.|cluster_operator", path.read_text())]
    assert [(path.name, text) for path in users for text in find_sentences(path.read_text())] == []


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("assert 'it is being fenced' in answer.text", 1),
        ("expect_error(kind, f'{sid} would stay down')", 1),
        ("assert 'run `hacore node resume node1`' in warning.remedy", 0),
        ("assert quote('it is being fenced') in answer.text", 0),
    ],
)
def test_sentence_is_found(source: str, count: int) -> None:
    assert len(list(find_sentences(source))) == count


def test_quoted_words_are_in_the_source() -> None:
    product = "\n".join(path.read_text() for path in (ROOT / "hacore").rglob("*.py"))
    sources = {path: source for path in SYSTEM.rglob("*.py") if "quote(" in (source := path.read_text())}
    quotes = [
        (path.name, ast.literal_eval(call.args[0]))
        for path, source in sources.items()
        for call in list_calls(source, "quote")
        if "cluster_operator" in source and isinstance(call.func, ast.Name)
    ]
    assert quotes
    assert [(name, words) for name, words in quotes if words not in product] == []
