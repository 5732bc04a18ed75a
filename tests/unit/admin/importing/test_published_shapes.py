"""Configurations in the shape of published guides, on as many machines as the guides use.

The CIBs are our own. The tests show that a configuration can be expressed, but run none of its services.
"""

from __future__ import annotations

import pytest

from tests.support.cibs import (
    bmc,
    clone,
    colocation,
    drbd,
    group,
    list_refused,
    location,
    location_rule,
    make_cib,
    meta,
    on_drbd,
    order,
    plan_failures,
    primitive,
    translate,
    xml,
)


def agent(id_: str, name: str, /, **parameters: object) -> str:
    return primitive(id_, f"ocf:heartbeat:{name}", **parameters)


def address(number: int = 1) -> str:
    return agent(f"ip{number}", "IPaddr2", ip=f"203.0.113.{number}", cidr_netmask=24)


def disk(name: str = "data", fstype: str = "xfs") -> str:
    return agent(name, "Filesystem", device=f"/dev/{name}", directory=f"/srv/{name}", fstype=fstype)


def unit(name: str, **options: object) -> str:
    return primitive(name, f"systemd:{name}", meta(**options))


def pool(number: int) -> str:
    return agent(f"pool{number}", "ZFS", pool=f"tank{number}")


def pair(resources: str, constraints: str = "") -> str:
    return make_cib(resources + bmc("n1") + bmc("n2"), constraints, nodes=2)


def stack(first: str, then: str) -> str:
    return colocation(then, first) + order(first, then)


def sap(name: str, number: int) -> str:
    return group(name, disk(f"{name}-fs"), address(number), agent(f"{name}-sap", "SAPInstance", InstanceName=name))


APACHE, LVM = agent("web", "apache"), agent("lvm", "LVM-activate", vgname="vg", vg_access_mode="system_id")
NFS = agent("nfsd", "nfsserver") + agent("export", "exportfs", clientspec="*", directory="/srv/data", fsid=1)
ISCSI = (
    agent("block", "portblock", protocol="tcp", portno=3260, action="block")
    + agent("target", "iSCSITarget", iqn="iqn.2026-01.example:a")
    + agent("unblock", "portblock", protocol="tcp", portno=3260, action="unblock")
)
PING = clone("pings", primitive("ping", "ocf:pacemaker:ping", host_list="192.0.2.254"))

EXPRESSIBLE = {
    "address and Apache": pair(address() + APACHE, stack("ip1", "web") + location("web", "n1", 50)),
    "Apache or a database on LVM": pair(group("g", LVM, disk(), address(), APACHE)),
    "NFS on LVM": pair(group("g", LVM, disk(), NFS, address())),
    "MySQL on DRBD 8.4": pair(
        drbd("ms") + group("g", disk(), address(), primitive("db", "lsb:mysqld")), on_drbd("g", "ms")
    ),
    "a server on DRBD 9 with auto-promote": make_cib(group("g", disk(), address(), unit("mysql"))),
    "iSCSI with portblock": make_cib(group("g", address(), ISCSI)),
    "telephony with a minor helper": pair(
        drbd("ms") + disk() + unit("asterisk") + unit("fail2ban", critical="false"),
        on_drbd("data", "ms") + stack("data", "asterisk") + stack("asterisk", "fail2ban"),
    ),
    "a ZFS pool per node": pair(
        group("a", pool(1), address(1)) + group("b", pool(2), address(2)) + PING,
        location("a", "n1", 100)
        + location("b", "n2", 100)
        + location_rule("a", "-INFINITY", attribute="pingd", operation="lt", value=1),
    ),
    "Lustre targets": make_cib(
        pool(1) + primitive("ost", "ocf:lustre:Lustre"), stack("pool1", "ost") + location("pool1", "n3")
    ),
    "an address for a daemon on every node": make_cib(
        address() + clone("all", unit("haproxy")), colocation("ip1", "all")
    ),
    "SAP's pair": pair(sap("ascs", 1) + sap("ers", 2), colocation("ers", "ascs", -5000)),
}
REFUSED = {
    "cluster-storage": pair(clone("all", disk(fstype="gfs2")) + APACHE, stack("all", "web")),
    "sites": make_cib(APACHE, xml("rsc_ticket", rsc="web", ticket="site")),
    "promotion": make_cib(
        clone("all", agent("db", "pgsqlms"), promotable="true") + address(),
        colocation("ip1", "all", with_rsc_role="Promoted"),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", EXPRESSIBLE)
def test_all_services_survive_the_failure_of_any_node(name: str) -> None:
    result = translate(EXPRESSIBLE[name])
    assert not list_refused(result), result.render()
    redundancy = plan_failures(result.render())
    assert redundancy.is_met
    assert set(redundancy.services) == result.services.keys() != set()


@pytest.mark.parametrize("code", REFUSED)
def test_nothing_starts_that_needs_a_feature_out_of_scope(code: str) -> None:
    result = translate(REFUSED[code])
    assert any(remark.code == code and "out of scope" in remark.text for remark in result.remarks)
    assert [service["state"] for service in result.services.values()] == ["ignored"]


def test_two_machines_that_fence_only_their_disks_need_a_witness() -> None:
    scsi = primitive("scsi", "stonith:fence_scsi", pcmk_host_list="n1 n2")
    result = translate(make_cib(group("g", pool(1), address()) + scsi, nodes=2))
    assert {"fencing", "two-nodes"} <= {remark.code for remark in result.remarks}
    assert not plan_failures(result.render()).is_met
    assert plan_failures('store_members = ["n1", "n2", "witness"]\n' + result.render()).is_met
