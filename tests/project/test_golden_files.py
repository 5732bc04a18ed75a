"""Each command that a help lists has a golden file with its output."""

from hacore.admin.cli import SECTIONS, main
from tests.support.command_tree import list_commands
from tests.unit.admin.cli.transcript import GOLDEN


def test_each_visible_command_has_a_golden_file() -> None:
    commands = list_commands(main)
    groups = {words[:-1] for words in commands}
    for words in commands:
        if words not in groups and words[0] not in SECTIONS[""]:
            assert f"$ hacore {' '.join(words)}" in (GOLDEN / f"{'-'.join(words)}.txt").read_text()
