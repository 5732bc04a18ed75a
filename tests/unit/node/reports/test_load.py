"""The size of a machine in a container."""

from pathlib import Path

from hacore.node.reports.usage import read_size


def test_size_is_limited_by_the_control_group_and_those_above_it(tmp_path: Path) -> None:
    (inner := tmp_path / "inner").mkdir()
    (inner / "cpu.max").write_text("max 100000\n")
    (inner / "memory.max").write_text("max\n")
    assert read_size(inner) == read_size(None)
    (inner / "cpu.max").write_text("50000 100000\n")
    (tmp_path / "memory.max").write_text("1048576\n")
    assert read_size(inner) == (0.5, 1 << 20)
