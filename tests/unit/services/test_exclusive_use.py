"""Which configurations of OCF agents name the same thing."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.resources import Resource
from hacore.core.documents.service_facts import collect_facts, digest_uses
from hacore.core.operations.driver import Config
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.services.disk import DiskDriver
from hacore.services.registry import describe_service, list_exclusive_uses
from tests.support.service_handle import fails


def have_conflict(first: str, second: str) -> bool:
    def list_uses(sid: str, text: str) -> set[str]:
        agent, *pairs = text.split(",")
        parameters = dict(pair.split("=", 1) for pair in pairs)
        return set(list_exclusive_uses(sid, {"agent": f"heartbeat:{agent}", "parameters": parameters}))

    return bool(list_uses("ocf:first", first) & list_uses("ocf:second", second))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("LVM-activate,vgname=data,lvname=a", "LVM,volgrpname=/dev/data/"),
        ("drbd,drbd_resource=r0", "other,drbd_resource=r0,x=1"),
        ("IPaddr2,ip=2001:DB8:0::1/64", "IPv6addr,ipv6addr=2001:db8::1"),
        ("Filesystem,device=/dev/mapper/my--vg-lv", "Filesystem,device=/dev//my-vg/lv"),
        ("Filesystem,device=-U AB-12", "Filesystem,device=/dev/disk/by-uuid/AB-12"),
        ("Filesystem,device=LABEL=data", "Filesystem,device=--label data"),
        ("Filesystem,device=/srv/disk.img,options=loop", "iSCSILogicalUnit,path=/srv/./disk.img"),
        ("docker,image=a", "docker,image=b,name=first"),
        ("mysql", "mariadb,datadir=/var/lib/mysql/"),
        ("unknown,a=1,b=2", "unknown,b=2,a=1,c="),
    ],
)
def test_same_thing_conflicts(first: str, second: str) -> None:
    assert have_conflict(first, second)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("LVM-activate,vgname=data", "ZFS,pool=data"),
        ("LVM-activate,vgname=data", "Filesystem,device=/dev/data/lv"),
        ("Filesystem,device=server:/srv", "Filesystem,device=server:/srv"),
        ("Filesystem,device=//server/srv", "Filesystem,device=//server/srv"),
        ("Filesystem,device=/srv,options=bind", "Filesystem,device=/srv,options=bind"),
        ("docker,image=a", "docker,image=a"),
        ("unknown,a=1", "unknown,a=2"),
        ("Dummy", "Dummy"),
    ],
)
def test_different_or_shareable_things_do_not_conflict(first: str, second: str) -> None:
    assert not have_conflict(first, second)


@pytest.mark.parametrize("agent", ["heartbeat:Dummy", "heartbeat:docker"])
@pytest.mark.parametrize(("sid", "settings"), [("ocf:a.1", {}), ("ocf:other", {"instance": "a.1"})])
def test_same_instance_name_conflicts(agent: str, sid: str, settings: Config) -> None:
    renamed = list_exclusive_uses("ocf:a_1", {"agent": agent, "instance": "a.1"})
    assert {*renamed} & {*list_exclusive_uses(sid, {"agent": agent, **settings})}


def test_invalid_member_does_not_hide_the_others() -> None:
    assert "db.service" in list_exclusive_uses("group:shop", {"members": ["unit:db", "ocf:invalid"]})


KEYS = st.sampled_from(["agent", "parameters", "device", "members", "unit", "a", "file"])
VALUES = st.recursive(
    st.sampled_from([None, 1, True, "", "ocf:a", "unit:a", "heartbeat:Filesystem"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(KEYS, inner, max_size=3),
)


@given(st.sampled_from(["ocf:a", "unit:a", "group:a", "vm:a", "proc:a", "new:a", ""]), st.dictionaries(KEYS, VALUES))
def test_any_configuration_is_described(sid: str, config: Config) -> None:
    """An exception in a driver would keep the master from admitting other services."""
    description = describe_service(sid, config)
    assert sid in description.uses
    assert description.is_complete == (sid != "new:a")


@pytest.mark.parametrize(
    ("disk", "agents"),
    [
        ("UUID=AB-12:/srv", {"Filesystem": {"device": "-U ab-12"}}),
        ("/dev/drbd0:/srv", {"Filesystem": {"device": "/dev/drbd0"}}),
        ("/dev/vg/lv", {"LVM-activate": {"vgname": "vg", "lvname": "lv"}}),
        (
            "/dev/vg/lv:/srv",
            {"LVM-activate": {"vgname": "vg", "lvname": "lv"}, "Filesystem": {"device": "/dev/mapper/vg-lv"}},
        ),
        ("zfs:tank:123", {"ZFS": {"pool": "tank"}}),
    ],
)
def test_disk_uses_what_its_agents_use(disk: str, agents: dict[str, Config]) -> None:
    configs = [{"agent": f"heartbeat:{agent}", "parameters": parameters} for agent, parameters in agents.items()]
    uses = [use for config in configs for use in list_exclusive_uses("ocf:a", config)[1:]]
    assert list_exclusive_uses("disk:a", {"disk": disk})[1:] == uses


@pytest.mark.parametrize(
    "disk", ["UUID=12ab", "/dev/mapper/vg-lv", "/dev/vg/lv:/", "nas:/files", "zfs:tank:/srv", "zfs:-f", "-a:/srv"]
)
def test_malformed_disk_is_refused(disk: str) -> None:
    with fails("'disk' must be DEVICE:/DIRECTORY"):
        DiskDriver.validate("disk:a", {"disk": disk})


def describe_export(agent: str, key: str) -> tuple[str, Config]:
    return "ocf:export", {"agent": f"heartbeat:{agent}", "parameters": {key: "/dev/disk/by-id/wwn-1"}}


@pytest.mark.parametrize(
    ("first", "second", "may_be_same"),
    [
        (("ip:web", {"ip": "10.0.0.5/24"}), ("unit:db", {"+ip": ["10.0.0.6/24"], "+disk": ["zfs:db"]}), False),
        (("unit:postgresql", {}), ("unit:postgresql@17-main", {}), True),
        (("unit:mysql", {}), ("group:db", {"members": ["unit:mariadb"]}), True),
        (("unit:web", {"+ip": ["10.0.0.5/24"]}), ("ip:front", {"ip": "10.0.0.5/16"}), True),
        (("unit:web", {}), ("group:shop", {"members": ["unit:web"]}), True),
        (("disk:a", {"disk": "LABEL=data:/a"}), ("disk:b", {"disk": "/dev/vg/data:/b"}), True),
        (("disk:a", {"disk": "LABEL=data:/a"}), describe_export("iSCSILogicalUnit", "path"), True),
        (("disk:a", {"disk": "LABEL=data:/a"}), describe_export("nvmet-namespace", "backing_path"), True),
    ],
)
def test_digests_show_which_services_may_use_the_same(
    first: tuple[str, Config], second: tuple[str, Config], may_be_same: bool
) -> None:
    resources = {sid: Resource("n1", config={**config}) for sid, config in (first, second)}
    snapshot = Snapshot({RESOURCES: Document(dump(resources), 1)}, 1)
    digests = []
    for sid, facts in collect_facts(snapshot, describe_service).items():
        assert facts.use_digests
        digests.append(digest_uses([sid]).union(facts.use_digests))
    assert bool(digests[0] & digests[1]) == may_be_same
