"""Builds CIBs for tests. In the names of attributes and options, ``_`` stands for ``-``."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from xml.sax.saxutils import quoteattr

from hacore.admin.api.redundancy import Redundancy, check_redundancy
from hacore.admin.importing.pacemaker import translate_cib
from hacore.admin.importing.remarks import Fidelity
from hacore.admin.importing.translation import Translation


def xml(tag: str, *children: str, **attributes: object) -> str:
    """Return an element. Without an id, it gets one in :func:`make_cib`. Attributes that are None are left out."""
    given = {name.strip("_").replace("_", "-"): value for name, value in {"id": "?", **attributes}.items()}
    text = "".join(f" {name}={quoteattr(str(value))}" for name, value in given.items() if value is not None)
    return f"<{tag}{text}>{''.join(children)}</{tag}>\n"


def pairs(tag: str, values: Mapping[str, object], *children: str, **attributes: object) -> str:
    found = [xml("nvpair", name=name, value=value) for name, value in values.items() if value is not None]
    return xml(tag, *children, *found, **attributes) if found else ""


def meta(tag: str = "meta_attributes", /, **options: object) -> str:
    return pairs(tag, {name.replace("_", "-"): value for name, value in options.items()})


def primitive(id_: str, agent: str = "ocf:test:Dummy", /, *children: str, **parameters: object) -> str:
    standard, *provider, kind = agent.split(":")
    content = (pairs("instance_attributes", parameters), *children)
    return xml("primitive", *content, id=id_, class_=standard, provider=next(iter(provider), None), type=kind)


def dummy(id_: str, **options: object) -> str:
    operations = xml("operations", xml("op", name="monitor", interval="10s"))
    return primitive(id_, "ocf:test:Dummy", meta(**options), operations)


def group(id_: str, *children: str) -> str:
    return xml("group", *children, id=id_)


def clone(id_: str, child: str, **options: object) -> str:
    return xml("clone", meta(**options), child, id=id_)


def drbd(id_: str, resource: str = "r0", **options: object) -> str:
    child = primitive(f"{id_}-drbd", "ocf:linbit:drbd", drbd_resource=resource)
    return xml("master", meta(clone_max=2, notify="true", **options), child, id=id_)


def on_drbd(resource: str, master: str) -> str:
    promotion = order(master, resource, first_action="promote", then_action="start")
    return colocation(resource, master, with_rsc_role="Master") + promotion


def bmc(node: str) -> str:
    values = {"ip": f"{node}-bmc", "username": "admin", "password": "hunter2", "pcmk_host_list": node}
    return primitive(f"bmc-{node}", "stonith:fence_ipmilan", **values)


def location(resource: str, node: str, score: object = "-INFINITY") -> str:
    return xml("rsc_location", rsc=resource, node=node, score=score)


def location_rule(resource: str, score: object, **expression: object) -> str:
    return xml("rsc_location", xml("rule", xml("expression", **expression), score=score), rsc=resource)


def colocation(resource: str, primary: str, score: object = "INFINITY", **attributes: object) -> str:
    return xml("rsc_colocation", rsc=resource, with_rsc=primary, score=score, **attributes)


def order(first: str, then: str, **attributes: object) -> str:
    return xml("rsc_order", first=first, then=then, **attributes)


def resource_set(*ids: str, **attributes: object) -> str:
    return xml("resource_set", *(xml("resource_ref", id=id_) for id_ in ids), **attributes)


def history(node: str, **calls: str) -> str:
    """Return a node's status. For each resource, ``calls`` has operations and exit codes: ``start=0 monitor=7``."""

    def list_operations(text: str) -> Iterator[str]:
        for number, call in enumerate(text.split(), 1):
            name, _, code = call.partition("=")
            yield xml("lrm_rsc_op", call_id=number if code else -1, operation=name, rc_code=code or 193)

    resources = (xml("lrm_resource", *list_operations(text), id=id_) for id_, text in calls.items())
    return xml("node_state", xml("lrm", xml("lrm_resources", *resources)), uname=node)


def number_ids(text: str, prefix: str = "id") -> str:
    numbers = count(1)
    return re.sub(r'id="\?"', lambda _: f'id="{prefix}{next(numbers)}"', text)


def make_cib(
    resources: str, constraints: str = "", sections: str = "", /, nodes: int = 3, status: str = "", **properties: object
) -> str:
    """Return a CIB with the nodes n1, n2 and so on."""
    members = "".join(xml("node", id=number, uname=f"n{number}") for number in range(1, nodes + 1))
    return number_ids(
        '<cib crm_feature_set="3.0.14" validate-with="pacemaker-3.9" epoch="1" num_updates="0" admin_epoch="0" '
        f'have-quorum="1">\n<configuration><crm_config>{meta("cluster_property_set", **properties)}</crm_config>'
        f"<nodes>{members}</nodes><resources>{resources}</resources><constraints>{constraints}</constraints>"
        f"{sections}</configuration><status>{status}</status></cib>"
    )


def plan_failures(text: str) -> Redundancy:
    with TemporaryDirectory() as directory:
        path = Path(directory, "cluster.toml")
        path.write_text(text)
        return check_redundancy(path)


def translate(cib: str) -> Translation:
    """Import the CIB, and require that `hacore plan failures` accepts the file and follows all its rules."""
    result = translate_cib(Path("cib.xml"), cib.encode())
    assert not plan_failures(result.render()).infeasible
    return result


def list_refused(result: Translation) -> set[str]:
    return {remark.origin.element for remark in result.remarks if remark.fidelity is Fidelity.REFUSED}
