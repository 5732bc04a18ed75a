"""A machine's hacore.toml and its units follow the shape of the cluster."""

import os
from pathlib import Path

import pytest

from hacore.admin.machine.template import format_config, format_witness_config
from hacore.core.errors import OperationFailedError
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.runtime.member_host import load_backend
from hacore.node.runtime.shape_keeper import follow_shape

OLD, NEW = ["https://[2001:db8::1]:2379", "https://192.0.2.2:2379"], ["https://192.0.2.3:2379"]


@pytest.fixture
def calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The file with the arguments of each call of systemctl, which fails if the file `broken` exists."""
    program = tmp_path / "systemctl"
    program.write_text(f'#!/bin/sh\ncd {tmp_path}\necho "$1" >> calls\ntest ! -e broken\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    text = format_config(tmp_path, node="a", endpoints=OLD).replace('2379", "', '2379",\n    "', 1)
    (tmp_path / CONFIG_NAME).write_text(f"# an operator's remark\n{text}")
    return tmp_path / "calls"


def test_pair_begins_and_ends(tmp_path: Path, calls: Path) -> None:
    for endpoints, is_pair in ((OLD, True), (OLD, True), (NEW, False), ([], True)):
        follow_shape(tmp_path, endpoints, is_pair=is_pair)
        assert load_config(tmp_path).is_pair == (endpoints == OLD)
    assert calls.read_text().split() == ["enable", "start", "disable"]
    assert [*load_backend(tmp_path).endpoints] == NEW
    assert (tmp_path / CONFIG_NAME).read_text().startswith("# an operator's remark")


def test_change_is_repeated_until_the_unit_is_enabled(tmp_path: Path, calls: Path) -> None:
    (tmp_path / "broken").touch()
    with pytest.raises(OperationFailedError):
        follow_shape(tmp_path, OLD, is_pair=True)
    (tmp_path / "broken").unlink()
    follow_shape(tmp_path, OLD, is_pair=True)
    assert calls.read_text().split() == ["enable", "enable", "start"]


def test_witness_never_takes_over(tmp_path: Path, calls: Path) -> None:
    (tmp_path / CONFIG_NAME).write_text(format_witness_config(OLD))
    follow_shape(tmp_path, NEW, is_pair=True)
    assert (load_config(tmp_path).is_pair, calls.exists()) == (False, False)


A, B, C, OWN = (f'"http://{host}:2379"' for host in ("203.0.113.1", "203.0.113.2", "203.0.113.3", "127.0.0.1"))
STORE = 'node = "a"\n[store]\nengine = "etcd"\n'
PAIR = "pair = true # hacore keeps this up to date\n"
SCRIPT = 'notify = """\npair=1\nendpoints = [x]\n"""\n'
LAYOUTS = {
    "comment after the list": (
        f"{STORE}endpoints = [{A}, {B}]  # mine\n",
        f"{STORE}endpoints = [{A}, {C}]  # mine\n{PAIR}",
    ),
    "quote and bracket in comments": (
        f"{STORE}endpoints = [\n    {A}, # it's in [rack 1]\n    {B}, # old\n]\n",
        f"{STORE}endpoints = [\n    {A}, # it's in [rack 1]\n    {C},\n]\n{PAIR}",
    ),
    "comment before the end of the list": (
        f"{STORE}endpoints = [{A} # mine\n]\n",
        f"{STORE}endpoints = [\n    {A}, # mine\n    {C},\n]\n{PAIR}",
    ),
    "comment before the next section": (
        f"{STORE}endpoints = [{A}]\n\n# iTCO\n[watchdog]\n",
        f"{STORE}endpoints = [{A}, {C}]\n{PAIR}\n# iTCO\n[watchdog]\n",
    ),
    "quoted keys": (
        f"{STORE}'pair' = false # mine\n'endpoints' = [{A}]\n",
        f"{STORE}'pair' = true # mine\n'endpoints' = [{A}, {C}]\n",
    ),
    "dotted keys": (
        f'node = "a"\nstore.engine = "etcd"\nstore.endpoints = [{A}]\n',
        f'node = "a"\nstore.engine = "etcd"\nstore.pair = true\nstore.endpoints = [{A}, {C}]\n',
    ),
    "inline table": (
        f'node = "a"\nstore = {{engine = "etcd", endpoints = [{A}]}}\n',
        f'node = "a"\nstore = {{engine = "etcd", endpoints = [{A}, {C}], pair = true}}\n',
    ),
    "the keys within a string": (
        f"{SCRIPT}{STORE}endpoints = [{A}]\n",
        f"{SCRIPT}{STORE}endpoints = [{A}, {C}]\n{PAIR}",
    ),
    "no newline at the end": (f"{STORE}endpoints = [{A}]", f"{STORE}endpoints = [{A}, {C}]\n{PAIR}"),
    "byte order mark": (f"\ufeff{STORE}endpoints = [{A}]\n", f"{STORE}endpoints = [{A}, {C}]\n{PAIR}"),
    "carriage returns": (f"{STORE}endpoints = [{A}]\r\n", f"{STORE}endpoints = [{A}, {C}]\r\n{PAIR}"),
}


@pytest.mark.usefixtures("calls")
@pytest.mark.parametrize(("before", "after"), LAYOUTS.values(), ids=LAYOUTS)
def test_comments_and_layout_survive(tmp_path: Path, before: str, after: str) -> None:
    path = tmp_path / CONFIG_NAME
    path.write_text(before)
    endpoints = [A.strip('"'), C.strip('"')]
    follow_shape(tmp_path, endpoints, is_pair=True)
    assert path.read_bytes().decode() == after
    follow_shape(tmp_path, endpoints, is_pair=False)
    assert not load_config(tmp_path).is_pair


@pytest.mark.parametrize("listed", [A, f"{OWN}, {B}"])
def test_own_member_comes_first(tmp_path: Path, listed: str) -> None:
    (tmp_path / CONFIG_NAME).write_text(f"{STORE}endpoints = [{listed}]\n")
    first, second, own = (url.strip('"') for url in (A, C, OWN))
    follow_shape(tmp_path, [first, second, own], is_pair=False)
    assert load_backend(tmp_path).endpoints == (own, first, second)
