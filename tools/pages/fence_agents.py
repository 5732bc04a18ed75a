"""Generate docs/reference/fence-agents.md: which fence agents hacore uses, and which of them cover a crash.

``python -m tools.pages.fence_agents`` writes the page. hacore has no list of usable agents, because it reads their
metadata. So the lists here are a survey, which tests/system/test_fence_agents.py compares with the installed agents.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from hacore.core.evidence.reset import BMC_AGENTS, EXPLICIT_AGENTS
from hacore.node.fence_agents import MISSING_ACTIONS, REFUSED_AGENTS, REFUSED_PARAMETERS
from hacore_lab.diagrams.render import markdown_table

PAGE_PATH = Path(__file__).parents[2] / "docs/reference/fence-agents.md"
USABLE_AGENTS = """
aliyun alom amt apc apc_snmp aws azure_arm bladecenter cdu cisco_ucs cyberpower_ssh docker drac drac5 eaton_snmp
ecloud emerson eps gce hds_cb hpblade ibm_powervs ibm_vpc ibmblade idrac ilo ilo2 ilo3 ilo3_ssh ilo4 ilo4_ssh ilo5
ilo5_ssh ilo_moonshot ilo_mp ilo_ssh imm intelmodular ipdu ipmilan ipmilanplus ironic kubevirt ldom lindypdu netio
openstack powerman pve raritan raritan_px3 redfish rhevm rsa rsb tripplite_snmp vbox virsh virt vmware vmware_rest
vmware_soap vmware_vcloud wti xenapi xvm zvmip
"""
AGENTS_BY_MISSING_ACTION = {
    "off": "rcd_serial",
    "status": "heuristics_ping kdump ovh",
    "reboot": "brocade cisco_mds compute ifmib mpath sanbox2 scsi",
}
AGENTS_URL = "https://github.com/ClusterLabs/fence-agents/blob"
SOURCES = {
    "fence_ack_manual": f"{AGENTS_URL}/v4.12.1/agents/ack_manual/fence_ack_manual.in",
    "fence_aws_vpc_net": f"{AGENTS_URL}/main/agents/aws_vpc_net/fence_aws_vpc_net.py",
    "fence_ibmz": "https://www.ibm.com/docs/en/systems-hardware/zsystems/Z16M-A01?topic=object-data-model",
    "fence_legacy": "https://github.com/ClusterLabs/pacemaker/blob/Pacemaker-2.1.5/daemons/fenced/fence_legacy.in",
}
"""The evidence for a refusal, unless it is the agent's Python file in fence-agents 4.12.1."""
GUEST_EVIDENCE = {
    "fence_gce": "the guest's state is `TERMINATED`. This follows from the agent's source, and is not tested",
    "fence_openstack": "the guest's state is `SHUTOFF`. This follows from the agent's source, and is not tested",
    "fence_virsh": (
        "`virsh domstate NAME --reason` prints `shut off` with the reason `shutdown`, `destroyed` or `crashed`. hacore "
        "checks that after each answer, so the host needs `sed`, and sudo must allow that command. libvirt forgets the "
        "reason when its daemon restarts"
    ),
    "fence_xenapi": "the guest's state is `Halted`. This follows from the agent's source, and is not tested",
}
"""The meaning of "off" for each agent that covers a crash and controls no BMC."""

INTRODUCTION = """\
<!-- Generated from the program by `make pages`; do not edit. -->
# Fence agents

An agent must be able to cut a node's power, and to report truthfully whether it is cut. hacore refuses all others.
`hacore node device` checks the agents that you have installed, and [Fencing](../fencing.md) explains how to use one.

## Which agents can be used

The table has the agents of fence-agents 4.12.1, fence-virt 4.12.1 and Pacemaker 2.1.5, and one of fence-agents 4.17.
"""
CRASH_INTRODUCTION = """\
## Agents that cover a crash

hacore believes only these agents that [a machine is off already](../fencing.md#a-node-that-is-off-already). The others,
among them those for power switches, VMware, Proxmox VE, AWS and Azure, may also report off after an error or for a
suspended guest. So they must report on directly before the power-off.
"""
OWN_AGENT = """\
## An agent of your own

The agent needs metadata like the others, with the actions `off`, `status` and `reboot`. Its `status` must exit with 0
and print `Status: ON` while the machine has power. A node counts as off only if `off` exits with 0, and `status` then
exits with 2 and prints `Status: OFF`. hacore refuses an agent whose action `on` is marked as `automatic` or
`on_target`, because only a node that still runs can unfence itself.
"""


def render_page() -> str:
    parameters = [(f"`{name}`", reason) for name, reason in REFUSED_PARAMETERS.items()]
    lines = [
        INTRODUCTION,
        *markdown_table(("agents", "can be used?"), _list_verdicts()),
        CRASH_INTRODUCTION,
        *markdown_table(("agents", '"off" means'), _list_evidence()),
        "## Refused parameters\n",
        *markdown_table(("parameter", "why it is refused"), parameters),
        OWN_AGENT,
    ]
    return "\n".join(lines)


def _list_verdicts() -> Iterator[tuple[str, str]]:
    yield _format_agents(_expand_names(USABLE_AGENTS)), "yes"
    for action, names in AGENTS_BY_MISSING_ACTION.items():
        yield _format_agents(_expand_names(names)), f"no: {MISSING_ACTIONS[action]}"
    for agent, reason in REFUSED_AGENTS.items():
        directory = agent.removeprefix("fence_")
        source = SOURCES.get(agent, f"{AGENTS_URL}/v4.12.1/agents/{directory}/{agent}.py")
        yield f"`{agent}`", f"no: {reason} ([source]({source}))"


def _list_evidence() -> Iterator[tuple[str, str]]:
    yield _format_agents(BMC_AGENTS), "the BMC has answered so"
    for agent in sorted(EXPLICIT_AGENTS - BMC_AGENTS):
        yield f"`{agent}`", GUEST_EVIDENCE[agent]


def _expand_names(names: str) -> list[str]:
    return [f"fence_{name}" for name in names.split()]


def _format_agents(agents: Iterable[str]) -> str:
    return ", ".join(f"`{agent}`" for agent in sorted(agents))


if __name__ == "__main__":
    PAGE_PATH.write_text(render_page(), encoding="utf8")
