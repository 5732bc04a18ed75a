"""An import gives each remark once, with its services."""

import json
import tomllib
from pathlib import Path

import pytest

from hacore.admin.importing import translate_files
from hacore.admin.importing.translation import Translation
from tests.support.cibs import dummy, history, make_cib, meta, primitive, translate, xml
from tests.unit.admin.cli.fake_cluster import run_without_cluster

OPTIONS = ("migrate_to", "migrate_from", "stop", "owner", "rack")


def make_guests(count: int) -> str:
    options = meta(**dict.fromkeys(OPTIONS, "1"))
    return "".join(primitive(f"guest{number}", "ocf:test:Guest", options) for number in range(count))


def read_comments(result: Translation) -> str:
    lines = (line.removeprefix("#") for line in result.render().splitlines() if line.startswith("#"))
    return " ".join(" ".join(lines).split())


def test_five_remarks_on_200_guests_are_five_things_to_do() -> None:
    result = translate(make_cib(make_guests(200)))
    sids = tuple(f"ocf:guest{number}" for number in range(200))
    tasks = [task for task in result.list_tasks() if task.code == "unknown"]
    assert [task.services for task in tasks] == [sids] * len(OPTIONS)
    comments = read_comments(result)
    assert [comments.count(task.text) for task in tasks] == [1] * len(OPTIONS)
    assert comments.count(", ".join(sids)) == len(OPTIONS)
    assert "if it matters" not in comments
    assert len(tomllib.loads(result.render())["services"]) == len(sids)


def test_json_has_each_remark_once_with_all_its_places(tmp_path: Path) -> None:
    (tmp_path / "cib.xml").write_text(make_cib(make_guests(3)))
    answer = json.loads(run_without_cluster(3, "import", tmp_path / "cib.xml", "--json"))
    for remarks in (answer["tasks"], answer["remarks"]):
        [remark] = (remark for remark in remarks if "rack" in remark["text"])
        assert remark["services"] == ["ocf:guest0", "ocf:guest1", "ocf:guest2"]
        assert (len(remark["origins"]), remark["origins"][0]) == (3, remark["origin"])
        assert remark["entries"] == [["services", sid] for sid in remark["services"]]


def test_difference_of_several_services_is_stated_once() -> None:
    comments = read_comments(translate(make_cib(dummy("A", allow_migrate="true") + dummy("B", allow_migrate="true"))))
    assert comments.count("allow-migrate is left out") == 1
    assert "This applies to: ocf:A, ocf:B." in comments


def test_remarks_that_differ_only_in_their_service_are_one() -> None:
    names = ["one", "two", "three"]
    status = "".join(history(node, **dict.fromkeys(names, "monitor=7")) for node in ("n1", "n2", "n3"))
    [task] = translate(make_cib("".join(map(dummy, names)), status=status)).list_tasks()
    assert task.text.startswith("SERVICE is stopped")
    assert task.subjects == ("ocf:one", "ocf:two", "ocf:three")


def test_remarks_on_guests_of_proxmox_are_merged_by_key(tmp_path: Path) -> None:
    path = tmp_path / "resources.cfg"
    path.write_text("".join(f"vm: {number}\n\tcolour red\n\tshape round\n\n" for number in range(100, 300)))
    tasks = [task for task in translate_files([path]).list_tasks() if task.services]
    assert [(task.code, len(task.services)) for task in tasks] == [("unknown", 200)] * 2 + [("node_unknown", 200)]


@pytest.mark.parametrize(
    ("id_", "score", "effect"),
    [("cli-prefer-A", "INFINITY", "preference for n1"), ("cli-ban-A-on-n1", "-INFINITY", "ban of n1")],
)
def test_constraint_of_an_old_move_is_a_thing_to_do(id_: str, score: str, effect: str) -> None:
    constraint = xml("rsc_location", id=id_, rsc="A", role="Started", node="n1", score=score)
    [task] = (task for task in translate(make_cib(dummy("A"), constraint)).list_tasks() if task.code == "leftover")
    assert task.services == ("ocf:A",)
    assert effect in task.text
