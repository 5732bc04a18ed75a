"""What a pipeline relies on: `apply` and `set` answer for the new configuration, and need no person in between."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

import pytest

from hacore.admin.cli.control_commands import MoveChange
from hacore.core.documents.document_keys import RULES, STATUS
from hacore.core.documents.lrm_status import RequestAnswer, ServiceReport
from hacore.core.documents.node_reports import CHECKS_REPORT, PREREQUISITES_REPORT
from hacore.core.protocol.service_results import WHOLE, Health, Problem
from tests.support.json_answers import decode_answer
from tests.support.reasons import make_reason
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster, run_hacore

WEB = '[services."proc:web"]\ncommand = "web"\nnode = "node1"\n'
DB = '[services."proc:db"]\ncommand = "db"\nnode = "node2"\n'
GROUP = '[services."group:shop"]\nmembers = ["proc:app"]\napp.command = "app"\nnode = "node1"\n'
HEALTHY = Health("healthy")
REFUSED = Health("unhealthy", "Connection refused at a:81")
LATE_ROUNDS = 30


def deploy(cluster: FakeCluster, text: str) -> None:
    with cluster.run_master():
        cluster.apply(text, "--timeout 60")


@contextmanager
def report_late(
    cluster: FakeCluster, sid: str, part: str, result: Health, *, version: int, old_result: Health = HEALTHY
) -> Iterator[None]:
    """Let the node report a success of the old check, then its last result for a while, then that of the new one."""
    rounds = count(1)

    def report() -> None:
        number = next(rounds)
        is_new = number > LATE_ROUNDS
        earlier = HEALTHY if number == 1 else old_result
        answers = {cluster.records[sid]["request_id"]: RequestAnswer(health={part: result if is_new else earlier})}
        cluster.run_round(reports={sid: ServiceReport(answers, check_version=version if is_new else 0)})
        cluster.put_manager_lock("node1", 1, number, 1.0)

    report()
    with cluster.replace_sleep(report):
        yield


CHANGES = {
    "apply": ("proc:web", WHOLE, f'{WEB}health.tcp = "a:81"'),
    "apply to a member": ("group:shop", "proc:app", f'{GROUP}app.health.tcp = "a:81"'),
    "set": ("proc:web", WHOLE, "set proc:web --health-tcp a:81"),
    "set for a member": ("group:shop", "proc:app", "set group:shop --health-member app --health-tcp a:81"),
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("old_result", [HEALTHY, Health("unhealthy", "Connection refused at a:80")])
@pytest.mark.parametrize(
    ("result", "exit_code"), [(HEALTHY, 0), (REFUSED, 1), (Health("unknown", "pg_isredy: not found"), 1)]
)
def test_result_of_the_new_check_decides(
    cluster: FakeCluster, change: str, old_result: Health, result: Health, exit_code: int
) -> None:
    sid, part, line = CHANGES[change]
    cluster.mark_updated()
    deploy(cluster, f'{WEB}health.tcp = "a:80"\n{GROUP}app.health.tcp = "a:80"')
    if not line.startswith("set"):
        line = f"apply {cluster.write_file(line)}"
    with report_late(cluster, sid, part, result, version=1, old_result=old_result):
        answer = cluster.run_expecting(exit_code, f"{line} --timeout 600")
    assert result.reason in answer.stderr


def test_check_that_an_earlier_run_has_written_is_awaited(cluster: FakeCluster) -> None:
    cluster.mark_updated()
    deploy(cluster, WEB)
    path = cluster.write_file(f'{WEB}health.tcp = "a:81"')
    cluster.run_ok("apply", path)
    with report_late(cluster, "proc:web", WHOLE, REFUSED, version=1):
        assert REFUSED.reason in cluster.run_expecting(1, "apply --timeout 600", path).stderr


def test_move_that_a_new_rule_causes_is_awaited(cluster: FakeCluster) -> None:
    deploy(cluster, WEB)
    with cluster.run_master():
        printed = cluster.run_ok("apply --timeout 60", cluster.write_file(f'{WEB}only_on = ["node3"]'))
    assert printed.endswith("proc:web is running on node3.\n")


def test_file_is_read_from_stdin(cluster: FakeCluster) -> None:
    wrong = run_hacore(cluster.directory, "apply - --no-wait", input=f"{WEB}comand = 1")
    assert (wrong.exit_code, wrong.stderr.split()[0]) == (1, "<stdin>:4:")
    assert "<stdin> is empty" in run_hacore(cluster.directory, "apply - --prune --stop", input="").stderr
    assert run_hacore(cluster.directory, "apply - --no-wait", input=WEB).exit_code == 0
    assert [*cluster.resources] == ["proc:web"]
    assert run_hacore(cluster.directory, "plan failures -", input=f'nodes = ["a", "b", "node1"]\n{WEB}').exit_code == 0


# -------------------------------------------------------------------------------------------------- --prune --stop


def test_pruned_service_stops_first_and_alone(cluster: FakeCluster) -> None:
    deploy(cluster, f'{DB}{WEB}requires = ["proc:db"]')
    request_id = cluster.records["proc:web"]["request_id"]
    states = []

    def work() -> None:
        if "proc:db" in cluster.resources:
            assert not cluster.value(RULES), "proc:web would stop with proc:db"
            cluster.run_round()
            states.append(cluster.records["proc:db"]["state"])

    with cluster.replace_sleep(work):
        answer = cluster.apply(WEB, "--prune --stop --timeout 60")
    assert (states[-1], [*cluster.resources]) == ("stopped", ["proc:web"])
    assert cluster.records["proc:web"]["request_id"] == request_id
    changes = [(difference.action, difference.name, [*difference.values]) for difference in answer.differences]
    assert changes == [("remove", "proc:db", ["command"]), ("change", "proc:web", ["requires"])]
    assert not cluster.apply(WEB, "--prune --stop").changed


def test_pruned_services_keep_their_order_for_the_stop(cluster: FakeCluster) -> None:
    deploy(cluster, f'{DB}{WEB}requires = ["proc:db"]\n{GROUP}')
    with cluster.replace_sleep(lambda: None):
        cluster.run_expecting(1, "apply --prune --stop --timeout 1", cluster.write_file(GROUP))
    assert [*cluster.value(RULES)] == ["proc:web/requires"]


def test_nothing_is_stopped_for_a_mistake_or_a_preview(cluster: FakeCluster) -> None:
    deploy(cluster, DB + WEB)
    assert "node9 is not a node" in cluster.apply_refused(f'{WEB}prefer = ["node9"]', "--prune --stop")
    with cluster.assert_unchanged():
        assert cluster.apply(WEB, "--prune --stop --dry-run").changed
    assert "--stop requires --prune" in cluster.run_usage_error("apply --stop", cluster.write_file(WEB))


def test_service_that_cannot_be_stopped_stays_until_a_later_run(cluster: FakeCluster) -> None:
    deploy(cluster, DB + WEB)
    line = f"apply --prune --stop --timeout 60 {cluster.write_file(WEB + GROUP)}"
    busy = ServiceReport(problem=Problem(make_reason("/srv is busy"), 1.0))
    with cluster.run_master({"request_stop": "stuck"}, reports={"proc:db": busy}):
        error = cluster.run_expecting(1, line).stderr
    assert "/srv is busy" in error
    assert "The file was not applied" in error
    assert [*cluster.resources] == ["proc:db", "proc:web"]
    with cluster.run_master():
        cluster.run_ok(line)
    assert {*cluster.resources} == {"proc:web", "group:shop"}


# --------------------------------------------------------------------------------------------- move without a node


def choose_node(cluster: FakeCluster) -> str:
    node = decode_answer(cluster.run("move proc:web --json"), MoveChange).node
    assert cluster.queued_commands()[-1] == f"migrate proc:web {node}"
    return node


@pytest.mark.parametrize(
    ("rest", "node"),
    [
        ("", "node2"),
        (DB, "node3"),
        (f'failback = false\nprefer = ["node1", "node2"]\n{DB}', "node2"),
        ('never_on = ["node2"]', "node3"),
        (f'failback = false\nprefer = ["node1", "node2"]\napart = ["proc:db"]\n{DB}', "node3"),
    ],
)
def test_move_follows_rules_and_load(cluster: FakeCluster, rest: str, node: str) -> None:
    deploy(cluster, WEB + rest)
    assert choose_node(cluster) == node


def test_move_prefers_a_standby_that_is_known_to_be_ready(cluster: FakeCluster) -> None:
    deploy(cluster, WEB)
    cluster.put(PREREQUISITES_REPORT.key("node2"), {})
    assert choose_node(cluster) == "node3"


def test_move_chooses_no_node_that_is_not_ready(cluster: FakeCluster) -> None:
    deploy(cluster, WEB)
    cluster.update(PREREQUISITES_REPORT.key("node2"), **{"proc:web": {"reason": "there is no user web"}})
    cluster.update(STATUS, failed_starts={"proc:web": {"node3": None}})
    refusal = cluster.run_refused("move proc:web")
    assert "there is no user web" in refusal
    assert "the start on node3 may fail" in refusal


def test_move_without_a_node_makes_no_round_trip(cluster: FakeCluster) -> None:
    deploy(cluster, WEB)
    cluster.run_ok("set proc:web --prefer node1 --no-wait")
    assert "--no-failback" in cluster.run_refused("move proc:web")


@pytest.mark.parametrize(("state", "exit_code"), [("passing", 0), ("failing", 1), ("unknown", 1)])
def test_result_of_a_new_node_check_decides(cluster: FakeCluster, state: str, exit_code: int) -> None:
    cluster.mark_updated()
    cluster.apply('[every_node.up]\nhealth.tcp = "a:80"')
    rounds = count(1)
    old = {"state": "passing", "rules_revision": cluster.snapshot()[RULES].revision}

    def report() -> None:
        number = next(rounds)
        new = {"state": state, "reason": REFUSED.reason, "rules_revision": cluster.snapshot()[RULES].revision}
        for node in NODES:
            cluster.put(CHECKS_REPORT.key(node), {"up": new if number > LATE_ROUNDS else old})
        cluster.run_round()
        cluster.put_manager_lock("node1", 1, number, 1.0)

    report()
    with cluster.replace_sleep(report):
        cluster.run_expecting(
            exit_code, "apply --timeout 600", cluster.write_file('[every_node.up]\nhealth.tcp = "a:81"')
        )
    assert next(rounds) > LATE_ROUNDS
