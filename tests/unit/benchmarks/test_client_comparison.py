"""The measure, the tables and the targets of `make comparison`."""

import tomllib

import pytest

from benchmarks.comparison.client_tables import HACORE, Measurement, check_targets, format_site
from benchmarks.comparison.fine_watch import find_gaps
from benchmarks.comparison.rival_sites import CONFIGURATION
from hacore.admin.api.file_words import EVERY_NODE_DEFAULTS
from tests.system.sites.results import Failure, Outage
from tests.system.sites.site import EXAMPLES


def make_run(system: str, event: str, outage_s: float, *failures: Failure) -> Measurement:
    outage = Outage(outage_s, has_ended=Failure.NEEDED_PERSON not in failures)
    return Measurement("haproxy", system, event, {"web": outage}, 0, dict.fromkeys(failures, "seen"))


@pytest.mark.parametrize(
    ("bounds_s", "misses_s", "outage_s"),
    [
        ([0, 0.1, 0.45, 0.5], [], 0),
        ([0, 0.1, 0.3, 0.4], [0.19], 0.1),
        ([0, 0.1, 3.2, 3.3, 3.8], [0.19, 0.29, 3.1, 3.4], 3.4),
        ([0, 0.1, 0.12, 0.2], [0.11], 0),
        ([0, 200], [0.1], 199.9),
    ],
    ids=["jitter", "one write", "two outages", "a late write among served ones", "never served"],
)
def test_gap_counts_if_a_write_was_missed_in_it(bounds_s: list[float], misses_s: list[float], outage_s: float) -> None:
    assert sum(find_gaps(bounds_s, misses_s).values()) == pytest.approx(outage_s)


def test_table_has_medians_and_the_harm_of_any_run() -> None:
    runs = [make_run(HACORE, "move", outage_s) for outage_s in (0.2, 0.4, 9)]
    runs += [make_run("keepalived", "move", 0.1), make_run("keepalived", "move", 0.3, Failure.RAN_TWICE)]
    runs += [make_run(HACORE, "crash", 200, Failure.NEEDED_PERSON)]
    _, _, *rows = format_site(runs, "haproxy", [HACORE, "keepalived"])
    assert rows == [
        "| `move` | 0.4 s | 0.2 s | none | **ran twice** |",
        "| `crash` | >200.0 s | not measured | **person needed** |  |",
    ]


@pytest.mark.parametrize(
    ("own", "other", "verdicts"),
    [
        (make_run(HACORE, "stopped_daemon", 4.4), make_run("keepalived", "stopped_daemon", 3), [True]),
        (make_run(HACORE, "stopped_daemon", 4.6), make_run("keepalived", "stopped_daemon", 3), [False]),
        (
            make_run(HACORE, "stopped_daemon", 3, Failure.NEEDED_PERSON),
            make_run("keepalived", "stopped_daemon", 3),
            [False],
        ),
        (make_run(HACORE, "reboot", 3), make_run("keepalived", "reboot", 0.2), []),
    ],
)
def test_target_is_a_ratio_to_its_system(own: Measurement, other: Measurement, verdicts: list[bool]) -> None:
    assert [check.is_met for check in check_targets([own, other])] == verdicts


def test_keepalived_has_the_same_check() -> None:
    health = tomllib.loads((EXAMPLES / "haproxy.toml").read_text())["every_node"]["haproxy"]["health"]
    assert health.keys() == {"http"}, "the others have their defaults"
    words = " ".join((CONFIGURATION / "keepalived.conf").read_text().split())
    interval_s = EVERY_NODE_DEFAULTS["interval_s"]
    assert f'{health["http"]}" interval {interval_s:g} fall {EVERY_NODE_DEFAULTS["retries"]} ' in words
