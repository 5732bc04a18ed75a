"""Each option that configures a service is a key of the cluster file, with the same name and the same effect."""

import json

import click
import pytest

from hacore.admin.cli.service_commands import add, change
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.protocol.requests import JSON
from tests.unit.admin.cli.fake_cluster import FakeCluster

pytestmark = pytest.mark.usefixtures("no_wait_for_searches")

NO_CONFIGURATION = {"--allow-disk-removal", "--dry-run", "--json", "--no-check", "--no-wait", "--restart", "--timeout"}
"""The options that only control the command."""
DECLARED = {f"--{declared.key}".replace("_", "-") for declared in SERVICE_SETTINGS.values()}
"""These have their test in test_declared_settings.py."""
VALUES: dict[str, JSON] = {
    "--node": "node2",
    "--command": "exec other",
    "--user": "nobody",
    "--ip": "192.0.2.8/24",
    "--disk": "UUID=0b1c:/srv/other",
    "--ip-last": True,
    **{option: ["node2"] for option in ("--prefer", "--only-on", "--avoid", "--never-on")},
    **{option: ["proc:db"] for option in ("--requires", "--after", "--together", "--apart")},
    "--needs": ["up"],
    "--holds": ["container:web"],
    "--stop-timeout": "7s",
    "--health-command": "true",
    "--health-http": "http://127.0.0.1/",
    "--health-tcp": "127.0.0.1:81",
    **dict.fromkeys(("--health-interval", "--health-timeout", "--health-start-period"), "7s"),
    "--health-retries": 7,
}
EVERY_NODE = '[every_node.up]\nunit = "up.service"\n'
BASE: dict[str, JSON] = {"--node": "node1", "--command": "exec web", "--ip": "192.0.2.7/24"}
GROUP = "group:g --node node1 --members proc:a --set a.command=a", 'members = ["proc:a"]\na.command = "a"'
OTHER_FORMS = {
    "--members": GROUP,
    "--set": ("unit:web --node node1 --set unit=nginx.service", 'unit = "nginx.service"'),
    "--secret": (f"{GROUP[0]} --secret a.environment.A=/a", f'{GROUP[1]}\na.environment.A = {{ file = "/a" }}'),
    "--health-member": (f"{GROUP[0]} --health-member a --health-tcp a:1", f'{GROUP[1]}\na.health.tcp = "a:1"'),
    "--no-healthcheck": (f"{GROUP[0]} --no-healthcheck", GROUP[1]),
}
"""The options that need another type, or that select a key: the arguments of ``add``, and the same as a table."""


def test_each_option_has_a_case() -> None:
    options = {option.opts[0] for option in (*add.params, *change.params) if isinstance(option, click.Option)}
    assert options - NO_CONFIGURATION == {*DECLARED, *VALUES, *OTHER_FORMS}


def spell_both(option: str) -> tuple[str, str]:
    """Return the arguments of ``add``, and the table that docs/services.md#the-cluster-file derives from them."""
    values = BASE | {option: VALUES[option]}
    if option.startswith("--health") and option not in {"--health-command", "--health-http"}:
        values.setdefault("--health-tcp", "127.0.0.1:80")
    words = ["proc:web"]
    lines = []
    for name, value in values.items():
        text = ",".join(value) if isinstance(value, list) else str(value)
        words.append(name if value is True else f"{name} '{text}'")
        key = name.removeprefix("--").replace("health-", "health.").replace("-", "_")
        lines.append(f"{key} = {json.dumps(value)}")
    return " ".join(words), "\n".join(lines)


@pytest.mark.parametrize("option", [*VALUES, *OTHER_FORMS])
def test_key_has_the_effect_of_the_option(cluster: FakeCluster, option: str) -> None:
    arguments, table = OTHER_FORMS.get(option) or spell_both(option)
    sid = arguments.split()[0]
    cluster.mark_updated()
    cluster.configure("proc:db")
    cluster.apply(EVERY_NODE)
    cluster.run_ok(f"add {arguments}")
    by_option = cluster.resources[sid], cluster.value(RULES) or {}
    assert not cluster.apply(cluster.run_ok("export --secrets")).changed

    cluster.configure("proc:db")
    cluster.put(RULES, {})
    node = "" if table.startswith("node") else 'node = "node1"\n'
    cluster.apply(f'{EVERY_NODE}[services."{sid}"]\n{node}{table}')
    assert (cluster.resources[sid], cluster.value(RULES)) == by_option
