"""Compare the settings of an ``ocf`` service with the meta-data of its agent, if this machine has that agent.

Commands do that only for new settings that take effect at a start. Nodes never do, so an upgrade of an agent that drops
a parameter prevents no start.
"""

from __future__ import annotations

from xml.etree import ElementTree

from hacore.core.operations.driver import Config, ServiceError
from hacore.services.execution.helper_process import run
from hacore.services.ocf import OcfSettings, agent_id, locate_agent, make_agent_environment
from hacore.spelling import UNIT_CLASSES, suggest_type

META_DATA_TIMEOUT_S = 5.0
PROMOTABLE_AGENTS = {"heartbeat:galera", "heartbeat:mariadb", "heartbeat:rabbitmq-server-ha"}
"""The agents that work only as promotable clones, although their meta-data offers a monitor without a role."""
# Without Pacemaker's attrd_updater, the start and each monitor of ethmonitor (resource-agents 4.16.0) exit with 127.
PACEMAKER_AGENTS = {
    f"heartbeat:{name}"
    for name in (
        *("ClusterMon", "NodeUtilization", "SysInfo", "azure-events", "azure-events-az", "ethmonitor", "lxd-info"),
        *("machine-info", "mpathpersist", "ovsmonitor", "pingd", "sg_persist", "storage-mon"),
        *("openstack-cinder-volume", "openstack-floating-ip", "openstack-info", "openstack-virtual-ip"),
    )
}
"""The agents of resource-agents 4.16 whose start or monitor fails without Pacemaker, or that only set its attributes.

Other agents, such as redis, mysql, pgsql, rabbitmq-cluster and VirtualDomain, call its tools only in a promotable
clone, or ignore their failure.
"""
PACEMAKER_ADVICE = "to watch a link, a disk or a gateway, use every_node; otherwise choose another agent"


def needs_pacemaker(agent: str) -> bool:
    """Whether the agent PROVIDER:AGENT works only with a running Pacemaker."""
    return agent in PACEMAKER_AGENTS or (agent.startswith("pacemaker:") and agent != "pacemaker:Dummy")


def check_parameters(sid: str, config: Config) -> None:
    """Raise :class:`ServiceError` for an agent that needs Pacemaker or promotion, and for wrong or missing parameters.

    ``sid`` is no group. Services of other types are accepted.
    """
    if not sid.startswith("ocf:"):
        return
    agent_name, agent = agent_id(sid, config), locate_agent(sid, config)
    written = config["agent"]
    if needs_pacemaker(agent_name):
        raise ServiceError(f"{written} needs Pacemaker's tools", sid, advice=PACEMAKER_ADVICE)
    given = OcfSettings.get(sid, config, "parameters")
    if agent_name in {"heartbeat:IPaddr", "heartbeat:IPaddr2"} and "/" in str(given.get("ip")):
        advice = f"set parameters.cidr_netmask, or {suggest_type(agent_name)}"
        raise ServiceError(f"{written} cannot start with a prefix length in parameters.ip", sid, advice=advice)
    if not agent.exists():
        if agent.parent.name in UNIT_CLASSES:
            raise ServiceError(f"{written} is no OCF agent", sid, advice=f"as its id, {suggest_type(agent_name)}")
        return
    result = run(sid, (str(agent), "meta-data"), META_DATA_TIMEOUT_S, make_agent_environment(sid, config, {}, ""))
    try:
        meta_data = ElementTree.fromstring(result.output)  # noqa: S314 - printed by a program that root runs
    except ElementTree.ParseError as error:
        advice = f"correct the agent, so that `{agent} meta-data` prints valid XML"
        raise ServiceError(f"cannot parse the meta-data of {written}: {error}", sid, advice=advice) from error
    roles = [action.get("role", "Started") for action in meta_data.iterfind("actions/action[@name='monitor']")]
    if (roles and "Started" not in roles) or agent_name in PROMOTABLE_AGENTS:
        raise ServiceError(
            f"{written} works only as a promotable clone, but hacore runs one instance and never promotes it",
            sid,
            advice="use an agent for a single instance, on shared storage or after a member drbd:RESOURCE",
        )
    described = meta_data.iterfind("parameters/parameter")
    known = {element.get("name", ""): element.get("required") == "1" for element in described}
    for name in given:
        if name not in known:
            raise ServiceError(f"{written} has no parameter {name!r} (known: {', '.join(sorted(known))})", sid)
    for name, is_required in known.items():
        if is_required and name not in given:
            advice = f"give it with the key parameters.{name}"
            raise ServiceError(f"{written} requires the parameter {name!r}", sid, advice=advice)
