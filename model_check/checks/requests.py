"""Check that the interlock touches the watchdog, the services and the locks only when a daemon asks for that.

Its model lets each request come at any time, so an action without one is as safe there. But a watchdog that is opened
or fed unasked resets a healthy node, and an unasked kill or release takes its services away.
"""

from __future__ import annotations

from collections.abc import Mapping

import z3

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import ONLY_ON_REQUEST
from hacore.core.protocol.table import Action, Fact, Table
from hacore.interlock import lease_table, lock_table
from model_check.checks.row_runs import describe_run, find_path
from model_check.proof.lint import guard_to_z3, list_firing_cases
from model_check.report.outcome import Check, Verdict

REQUESTS: dict[Action, Fact] = {
    lease_table.SEND_OPEN: lease_table.OPEN_ASKED,
    lease_table.SEND_RESUME: lease_table.RESUME_ASKED,
    lease_table.SEND_FEED: lease_table.FEED_ASKED,
    lease_table.SEND_EXTENSION: lease_table.EXTENSION_ASKED,
    lease_table.SEND_CLOSE: lease_table.CLOSE_ASKED,
    lease_table.KILL_ALL: lease_table.KILL_ASKED,
    lock_table.WRITE_HELD: lock_table.HOLD_ASKED,
    lock_table.WRITE_RELEASED: lock_table.RELEASE_ASKED,
    lock_table.WRITE_FENCING: lock_table.FENCING_ASKED,
    lock_table.WRITE_UNFENCED: lock_table.UNFENCING_ASKED,
}
"""By action: the request for it."""


def check_requests(tables: Mapping[str, Table]) -> Check:
    """Check the tables lease and lock. A violation has the rows that lead to the one that acts unasked."""
    check = Check("prove", "requests", ONLY_ON_REQUEST.sentence, figures={"actions": len(REQUESTS)})
    for table in (tables["lease"], tables["lock"]):
        cases = list_firing_cases(table.rows)
        solver = z3.Solver()
        solver.add(*map(guard_to_z3, TABLES[table.name].assumptions))
        for row in table.rows:
            for action in filter(REQUESTS.__contains__, row.do):
                if solver.check(cases[row.id], guard_to_z3(~REQUESTS[action])) != z3.unsat:
                    run = describe_run(ONLY_ON_REQUEST, [*find_path(table, row.state), row], [], tables)
                    return check.judge(Verdict.SAFETY, f"{row.id} can do {action} without {REQUESTS[action]}", run)
    return check
