"""Command lines that users of Pacemaker and Proxmox VE HA try first: each changes nothing, and shows what to type."""

import re

import click
import pytest

from hacore.admin.cli import main
from hacore.admin.cli.suggestions import EQUIVALENTS, FOREIGN_SETTINGS, OPTIONS
from hacore.spelling import suggest_type
from tests.support.command_tree import list_commands
from tests.unit.admin.cli.fake_cluster import FakeCluster

GUESSES = {
    "add web --command x": "proc:web for a command",
    "add web --node node1": "proc:web for a command",
    "add vm:100 --group fast": "hacore set SERVICE --prefer",
    "add vm:100 --max_restart 2": "--max-restart",
    "add vm:100 --max_relocate 2": "tries all nodes",
    "add ocf:vip ip=192.0.2.7 --node node1": "--set parameters.ip=192.0.2.7",
    "add systemd:nginx --node node1": "write unit:nginx",
    "add service:nginx.service": "write unit:nginx\n",
    "add lsb:nginx": "write unit:nginx",
    "add group:g --members systemd:nginx": "write unit:nginx",
    "add group:g --members ocf:heartbeat:Filesystem": "hacore add disk:NAME",
    "add ocf:heartbeat:IPaddr2": "hacore add ip:NAME",
    "add ocf::heartbeat:pgsql": "--set agent=heartbeat:pgsql",
    "add heartbeat:VirtualDomain": "hacore add libvirt:NAME",
    "add IPaddr2": "hacore add ip:NAME",
    "add stonith:fence_ipmilan": "hacore node device NODE fence_ipmilan",
    "add vip ocf:heartbeat:IPaddr2 ip=192.0.2.7": "hacore add ip:NAME",
    "add ocf:web --set agent=systemd:nginx": "write unit:nginx",
    "add ocf:vip --set agent=heartbeat:IPaddr2 --set parameters.ip=192.0.2.7/24": "hacore add ip:NAME",
    "resource describe IPaddr2": "hacore add ip:NAME",
    "pcs resource describe ocf:heartbeat:pgsql": "man ocf_PROVIDER_AGENT",
    "resource standards": "`hacore add --help` lists the types",
    "reload unit:nginx": "systemctl reload UNIT",
    "create vip ocf:heartbeat:IPaddr2": "hacore add",
    "update proc:web --command x": "hacore set",
    "set proc:web --port 8002": "--command TEXT --restart now",
    "set proc:web --node node2": "hacore move",
    "set proc:web --state enabled": "'started', 'stopped', 'unmanaged'",
    "set proc:web --state disabled": "write --state stopped",
    "set proc:web --state=ignored": "write --state unmanaged",
    "remove proc:web --stop --no-wait": "hacore stop SERVICE --no-wait",
    "set proc:web migration-threshold=3": "--max-restart N",
    "restart web": "did you mean proc:web?",
    "logs web": "did you mean proc:web?",
    "restart proc:db": "hacore start proc:db",
    "move proc:web node1": "hacore restart proc:web",
    "move proc:web node2 --cancel": "hacore move libvirt:web --cancel",
    "power off node1": "hacore local power NODE off",
    "local power off node1": "hacore local power NODE off",
    "local down": "Ctrl-C",
    "cluster rule resource-affinity r --resources proc:web,proc:db --affinity negative": "--apart",
    "cluster rule node-affinity r --resources proc:web --nodes node1:2": "--prefer NODE,NODE",
    "cluster rule proc:web proc:db --apart": "hacore cluster rule ID proc:web proc:db",
    "cluster rule r proc:web --prefer node1:2": "such as node1=2",
    "constraint order web then db": "--after SERVICE",
    "resource group add g web db": "hacore add group:NAME",
    "resource group remove g web": "hacore set group:NAME --members",
    "resource ungroup g": "hacore remove group:NAME",
    "add group:g --node node1 --members proc:web,proc:db": "--set web.KEY=VALUE",
    "restart proc:web --wait": "--no-wait",
    "logs proc:web --tail 5": "-n 100",
    "export web": "did you mean proc:web?",
    "cluster set call_timeout_s=0.5": "did you mean timing.store_timeout?",
    "why moved proc:web": "hacore why SERVICE",
    "why fenced node1": "hacore why NODE",
    "config": "`hacore export`",
    "settings": "`hacore export`",
    "rules remove x": "cluster rule ID --remove",
    "cluster rule r proc:web --on node1": "write --prefer",
    "rules list": "`hacore export`",
    "groupadd fast --nodes node1": "--prefer NODE,NODE",
    "constraint colocation add web with db": "--together",
    "constraint location web prefers node1": "--prefer NODE,NODE",
    "list": "hacore status",
    "relocate proc:web node2": "hacore move",
    "delete proc:web": "hacore remove SERVICE --stop",
    "cleanup proc:web": "hacore stop SERVICE`, then `hacore start",
    "standby node1": "node drain NODE",
    "maintenance node1": "node drain NODE",
    "node standby node1": "node drain NODE",
    "node list": "hacore status",
    "node-maintenance enable node1": "hacore node drain NODE",
    "crm-command disarm-ha freeze": "`hacore cluster pause`",
    "resource": "hacore status",
    "resource create web systemd:nginx": "write unit:nginx",
    "resource update web port=1": "hacore set",
    "resource restart web": "hacore restart",
    "pcs resource unmanage web": "--state unmanaged",
    "resource promote db": "one copy of each service",
    "cluster stop": "systemctl stop hacore",
    "cluster node add node4": "hacore node join",
    "stonith confirm node1": "hacore node fence NODE --already-off",
    "property set maintenance-mode=true": "hacore cluster pause",
    "cluster set stonith-enabled=false": "watchdogs always fence",
    "add clone:web": "hacore has no clones",
    "set proc:web --set meta.clone-max=2": "hacore has no clones",
    "status --full": "hacore status --json",
    "status -C here": "hacore -C DIR",
    "create": "hacore cluster create",
    "update node1": "hacore node update",
    "resume node1": "`hacore node resume NODE`; after a pause, run `hacore cluster resume`",
    "node status": "`hacore status`",
    "node stop node1": "hacore node drain NODE",
    "node unstandby node1": "hacore node resume NODE",
    "node resuem node1": "`hacore node resume`",
    "cluster resuem": "`hacore cluster resume`",
    "cluster standby node1": "hacore node drain NODE",
    "cluster setup": "hacore cluster create",
    "cluster node remove node3": "hacore node remove NODE",
    "node xyzzy": "`hacore node --help`",
    "node join root@node1 --witness": "hacore node invite",
    "set proc:web --health-cmd true": "write --health-command",
    "stauts": "`hacore status`",
    "stanbdy node1": "node drain NODE",
    "xyzzy": "hacore --help",
}
"""A part of the answer, by command line."""


FORMER_COMMANDS = {
    "move": "migrate, relocate, plan migrate, plan relocate",
    "why": "why fenced, why moved, why outage, why waiting",
    "set": "plan service",
    "add": "plan add",
    "--completion": "completion bash",
    "daemon": "relay, takeover, node --check",
    "protocol trace": "trace check",
    "protocol tables": "tables",
    "node drain": "node-maintenance enable, plan node-maintenance",
    "node resume": "node-maintenance disable",
    "node device": "fencing, fencing add, fencing agents, fencing list, fencing remove, fencing test",
    "node fence": "fencing off",
    "node fence NODE --already-off": "fencing confirm",
    "node add NODE --replace": "member replace",
    "node watchdog": "watchdog status, watchdog test",
    "cluster certificates": "init --tls",
    "cluster create": "init --engine pmxcfs",
    "cluster document": "document show, document set, document delete, plan documents",
    "cluster repair": "document repair-store",
    "cluster pause": "disarm",
    "cluster resume": "arm",
    "cluster set": "settings set",
    "export": "config, rules, settings",
    "cluster rule": "rules add, rules remove, plan rule",
    **{f"node {it}": f"member {it}" for it in ("add", "invite", "remove")},
    **{f"node {it}": f"replica {it}" for it in ("accept-loss", "claim")},
    **{f"node {it}": it for it in ("join", "update")},
    **{f"cluster {it}": it for it in ("timing", "shutdown", "metrics", "notify", "recover", "backup", "restore")},
}
"""The commands of 0.2.0 that are gone, by their successor."""
GUESSES |= {old: f"`hacore {new}" for new, names in FORMER_COMMANDS.items() for old in names.split(", ")}


@pytest.mark.parametrize("guess", GUESSES)
def test_wrong_guess_is_answered(populated_cluster: FakeCluster, guess: str) -> None:
    with populated_cluster.assert_unchanged():
        result = populated_cluster.run(guess)
    assert result.exit_code in {1, 2}
    assert GUESSES[guess] in result.stderr


@pytest.mark.parametrize("sid", ["systemd:nginx", "lsb:nginx", "ocf:heartbeat:IPaddr2"])
def test_class_in_a_file_leads_to_the_type(cluster: FakeCluster, sid: str) -> None:
    assert suggest_type(sid) in cluster.apply_refused(f'[services."{sid}"]\ncomment = "from Pacemaker"')


def test_suggested_commands_and_options_exist() -> None:
    advice = " ".join((*EQUIVALENTS.values(), *OPTIONS.values(), *FOREIGN_SETTINGS.values()))
    for line in re.findall(r"`hacore (.*?)`", advice):
        command: click.Command | None = main
        for word in line.split():
            assert command is not None
            ctx = click.Context(command)
            if word.startswith("-"):
                assert any(word in (*option.opts, *option.secondary_opts) for option in command.get_params(ctx)), line
            elif isinstance(command, click.Group) and word.islower():
                command = command.get_command(ctx, word)
                assert command is not None, line
    assert not EQUIVALENTS.keys() & set(map(" ".join, list_commands(main))), "errors of that command would get the hint"
