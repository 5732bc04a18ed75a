"""Text as editors and shells save it."""

import io
from pathlib import Path

import pytest

from hacore.core.errors import InvalidInputError
from hacore.linux.user_files import MAX_FILE_BYTES, STDIN, read_user_text

TEXT = "one\n# Büro\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_text_is_the_same_however_it_was_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encoding: str, line_end: str
) -> None:
    path = tmp_path / "file"
    path.write_text(TEXT, encoding, newline=line_end)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(path.read_bytes())))
    assert read_user_text(path) == read_user_text(STDIN) == TEXT


@pytest.mark.parametrize(
    ("content", "line", "byte"),
    [
        (TEXT.encode("cp1252"), 2, "0xfc"),
        (TEXT.encode("utf-16"), 1, "0xff"),
        (b"o\0n\0e\0", 1, "0x00"),
        (b"\xef\xbb\xbf\r\n\r\n\xfc", 3, "0xfc"),
    ],
)
def test_bad_byte_gets_its_line_and_the_advice(tmp_path: Path, content: bytes, line: int, byte: str) -> None:
    path = tmp_path / "file"
    path.write_bytes(content)
    with pytest.raises(InvalidInputError, match=f"^{path}:{line}: the byte {byte} .*; save the file as UTF-8$"):
        read_user_text(path)


def test_file_may_reach_the_limit(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"#" * MAX_FILE_BYTES)
    assert len(read_user_text(path)) == MAX_FILE_BYTES


def test_endless_file_is_refused() -> None:
    with pytest.raises(InvalidInputError, match="/dev/zero is larger than the limit of 4 MiB"):
        read_user_text(Path("/dev/zero"))
