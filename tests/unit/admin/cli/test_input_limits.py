"""Input beyond a limit is refused in few words, and a cluster that is beyond one keeps what it has."""

from pathlib import Path

import pytest

from hacore.admin.api import limits
from hacore.admin.api.limits import MAX_CHAIN, MAX_SERVICES
from hacore.admin.api.setup.backup import read_backup
from hacore.linux.user_files import MAX_FILE_BYTES
from hacore.node.config.machine import ConfigError, parse_config
from tests.unit.admin.cli.fake_cluster import FakeCluster

NODES = 'nodes = ["node1", "node2", "node3"]\n'
WEB = '[services."proc:web"]\ncommand = "sleep 9"\n'
HUGE = "x" * 100_000
COMMANDS = ("plan failures", "apply")


def format_services(count: int, order: str = "") -> str:
    """Return a cluster file. With ``order``, each service names the one before it in that key."""
    lines = [NODES]
    for number in range(count):
        lines.append(f'[services."proc:s{number}"]\ncommand = "sleep 9"\n')
        if order and number:
            lines.append(f'{order} = ["proc:s{number - 1}"]\n')
    return "".join(lines)


def refuse(cluster: FakeCluster, command: str, text: str) -> str:
    """Return the message with which the command refuses a file, as one line."""
    with cluster.assert_unchanged():
        result = cluster.run_expecting(1, command, cluster.write_file(text))
    return " ".join(result.stderr.split())


@pytest.mark.parametrize("command", [*COMMANDS, "import"])
def test_large_file_is_refused(cluster: FakeCluster, command: str) -> None:
    assert "larger than the limit of 4 MiB" in refuse(cluster, command, NODES + WEB + "#" * MAX_FILE_BYTES)


DEEP = {
    "key": "a." * 3000 + "a = 1",
    "quoted key": "'a' . \"b\"." * 1500 + "a = 1",
    "header": "[" + "a." * 3000 + "a]",
    "header and key": "[" + "a." * 90 + "a]\n" + "a." * 90 + "a = 1",
    "lists": "a = " + "[" * 3000 + "]" * 3000,
    "keys in inline tables": "a = " + ("{" + "a." * 90 + "a = ") * 90 + "1" + "}" * 90,
}


@pytest.mark.parametrize("text", DEEP.values(), ids=DEEP)
def test_deep_nesting_is_refused(cluster: FakeCluster, text: str) -> None:
    assert "nested more than 100 deep" in refuse(cluster, "plan failures", NODES + text)
    with pytest.raises(ConfigError, match="nested more than 100 deep"):
        parse_config(text, Path("hacore.toml"))


@pytest.mark.parametrize("quotes", ['"', "'", '"""', "'''"])
def test_text_and_comments_are_no_nesting(cluster: FakeCluster, quotes: str) -> None:
    text = "a." * 200 + "[" * 200
    cluster.apply(f"{WEB}comment = {quotes}{text}{quotes}  # {text}\n", "--dry-run")


@pytest.mark.parametrize(
    "value",
    [
        '"""\n' + "line\n" * 30_000 + '"""',
        "'''\n[it's\n''''",
        '"""\\"""\n{ # \\\n""""',
        '"\\\\" # "[',
    ],
    ids=["long", "literal", "escapes", "comment"],
)
def test_mistake_after_any_value_gets_its_line(cluster: FakeCluster, value: str) -> None:
    before = f'{NODES}{WEB}prefer = [\n"node1", # ]\n]\ncomment = {value}\n'
    line = before.count("\n") + 1
    assert f'cluster.toml:{line}: services."proc:web".wrong' in refuse(cluster, "apply", f"{before}wrong = 1")


ECHOED = {
    "service": f'[services."proc:{HUGE}"]\ncommand = "true"',
    "key": f"{WEB}{HUGE} = 1",
    "node": f'{WEB}node = "{HUGE}"',
    "duration": f'{WEB}stop_timeout = "{HUGE}"',
    "repeated table": f"[{HUGE}]\n[{HUGE}]",
}


@pytest.mark.parametrize("text", ECHOED.values(), ids=ECHOED)
def test_huge_name_is_not_echoed(cluster: FakeCluster, text: str) -> None:
    assert len(refuse(cluster, "plan failures", NODES + text)) < 1000


def test_only_the_first_mistakes_are_listed(cluster: FakeCluster) -> None:
    message = refuse(cluster, "apply", format_services(300).replace('9"\n', '9"\nwrong = 1\n'))
    assert message.count("unknown key") == 100
    assert message.endswith("there are more than 100 mistakes; correct these to see the others")


@pytest.mark.parametrize("command", COMMANDS)
def test_too_many_services_are_refused_before_the_file_is_parsed(cluster: FakeCluster, command: str) -> None:
    text = format_services(MAX_SERVICES + 1) + "no TOML"
    assert "has 5,001 services, but the limit is 5,000" in refuse(cluster, command, text)


@pytest.mark.parametrize("command", COMMANDS)
def test_services_count_however_they_are_written(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setattr(limits, "MAX_SERVICES", 1)
    text = NODES + '[services]\n"proc:a".command = "true"\n"proc:b" = { command = "true" }\n'
    assert "has 2 services, but the limit is 1" in refuse(cluster, command, text)


def test_import_of_too_many_services_is_refused(cluster: FakeCluster) -> None:
    numbers = range(100, MAX_SERVICES + 101)
    guests = "".join(f"vm: {number}\n\n" for number in numbers)
    assert "the limit is 5,000" in refuse(cluster, "import", guests)
    resources = "".join(f'<primitive id="r{number}"/>' for number in numbers)
    assert "the limit of 5,000" in refuse(cluster, "import", f"<cib><configuration><resources>{resources}")


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("order", ["requires", "after"])
def test_long_chain_is_refused(cluster: FakeCluster, command: str, order: str) -> None:
    message = refuse(cluster, command, format_services(MAX_CHAIN + 1, order))
    assert "proc:s100 would end a chain of 101 services" in message


def test_cluster_beyond_the_limits_keeps_what_it_has(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.apply(format_services(5, "requires"))
    monkeypatch.setattr(limits, "MAX_SERVICES", 3)
    monkeypatch.setattr(limits, "MAX_CHAIN", 3)
    assert not cluster.apply(cluster.run_ok("export"), "--prune").changed
    cluster.run_ok("set proc:s1 --comment changed")
    cluster.run_ok(f"cluster backup {cluster.directory}/backup")
    assert len(read_backup(cluster.directory / "backup").documents["resources"]) == 5
    assert "would have 6 services" in cluster.run_refused("add proc:more --command true")
    monkeypatch.setattr(limits, "MAX_SERVICES", 6)
    assert "a chain of 6 services" in cluster.run_refused("add proc:more --command true --requires proc:s4")


def format_group(count: int) -> str:
    names = [f"m{number}" for number in range(count)]
    members = [f"proc:{name}" for name in names]
    commands = "".join(f'{name}.command = "true"\n' for name in names)
    return f'[services."group:g"]\nmembers = {members}\n{commands}'


MANY_NODES = str([f"n{number}" for number in range(101)])
BEYOND = {
    "nodes": (f"nodes = {MANY_NODES}\nno TOML", "101 nodes, but the limit is 100"),
    "quoted key": (f'"store_members" = {MANY_NODES}', "101 nodes, but the limit is 100"),
    "members": (f"{format_group(101)}no TOML", "101 members, but the limit is 100"),
    "quoted members": (format_group(101).replace("members", '"members"'), "101 members, but the limit is 100"),
    "spaces in headers": (
        format_services(MAX_SERVICES + 1).replace("[services.", "[ services . ").replace('"]', '" ]') + "no TOML",
        "5,001 services, but the limit is 5,000",
    ),
    "inline tables": (
        "[services]\n" + "".join(f'"proc:s{number}" = {{}}\n' for number in range(MAX_SERVICES + 1)) + "no TOML",
        "5,001 services, but the limit is 5,000",
    ),
}


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(("text", "message"), BEYOND.values(), ids=BEYOND)
def test_long_list_is_refused_before_it_is_checked(cluster: FakeCluster, command: str, text: str, message: str) -> None:
    assert message in refuse(cluster, command, text)


def test_group_beyond_the_limit_keeps_its_members(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.apply(format_group(3))
    monkeypatch.setattr(limits, "MAX_MEMBERS", 2)
    assert not cluster.apply(cluster.run_ok("export"), "--prune").changed
    cluster.run_ok("set group:g --comment changed")
    longer = "set group:g --members proc:m0,proc:m1,proc:m2,proc:m3 --set m3.command=true"
    assert "would have 4 members" in cluster.run_refused(longer)


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    "end", ['[services."proc:last"]\ncommand = "true"', '[rules.last]\nservices = ["proc:last"]'], ids=["key", "rule"]
)
def test_long_chain_is_refused_before_its_services_are_read(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, command: str, end: str
) -> None:
    monkeypatch.delattr("hacore.admin.api.cluster_file._read_service")
    text = f'{format_services(MAX_CHAIN, "requires")}{end}\nafter = ["proc:s99"]'
    assert "proc:last would end a chain of 101 services" in refuse(cluster, command, text)


def test_disabled_rule_is_no_part_of_a_chain(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_CHAIN", 2)
    rule = '[rules.last]\nservices = ["proc:web"]\nafter = ["proc:s1"]\ndisable = true'
    cluster.apply(format_services(2, "requires") + WEB + rule)
