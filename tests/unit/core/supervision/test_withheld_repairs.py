"""A repair whose start is withheld stops members at once, and leaves their starts to a later job."""

from tests.unit.core.supervision.scripted_node import ABSENT, ScriptedNode


def test_members_stay_stopped_until_a_job_may_start_them() -> None:
    node = ScriptedNode("ip", "disk", "db")
    node.run("started")
    node.shown["disk"] = ABSENT
    assert node.run("watch", is_start_withheld=True).code == "held"
    assert node.changes == "stop db, stop disk"
    assert node.run("watch", is_start_withheld=True, is_known_down=True).code == "held"
    assert node.changes == ""
    assert node.run("watch", is_known_down=True).code == "success"
    assert node.changes == "start disk, start db"
