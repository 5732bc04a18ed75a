"""The passwords in a unit's file stay out of its last output, with a real systemd."""

from tests.support.systemd_machine import PYTHON
from tests.system.services.unit_machine import UnitMachine

REPORT = """
from hacore.services.last_output import read_journal_end
print(read_journal_end("unit:it", "it.service"))
"""
SETTINGS = """
StandardOutput=journal
Environment=API_TOKEN=CANARY1
EnvironmentFile=/run/it.env
ExecStart=/bin/sh -c 'echo "$API_TOKEN and $DB_PASSWORD and $2"; sleep 1000' sh --password "CANARY 3"
"""


def test_secrets_of_a_unit_are_masked(shared_machine: UnitMachine) -> None:
    machine = shared_machine
    machine.write_unit("journal.service", "Type=notify\nExecStart=/lib/systemd/systemd-journald")
    machine.run_shell("mkdir -p /run/systemd/journal /run/log/journal; systemctl start journal")
    machine.write_unit("it.service", SETTINGS)
    machine.run_shell("echo DB_PASSWORD=CANARY2 > /run/it.env; systemctl start it")
    machine.wait_until("journalctl --output=cat _SYSTEMD_UNIT=it.service | grep -q 'CANARY2 and CANARY 3'")
    assert machine.run(*PYTHON, "-c", REPORT).stdout == "*** and *** and ***\n"
