"""``hacore web`` refuses options with which other machines could read the page unprotected."""

from pathlib import Path

import pytest

from tests.support.etcd.stand_in import write_certificates
from tests.unit.admin.cli.fake_cluster import run_hacore

PASSWORD = "correct horse: bättery"


@pytest.mark.parametrize(
    ("options", "content", "error"),
    [
        ("--listen 0.0.0.0:0", "", "add --cert and --password-file, or --proxy"),
        ("--listen 0.0.0.0:0 --password-file FILE", PASSWORD, "other machines can reach"),
        ("--password-file FILE", "", "fewer than 16 characters"),
        ("--cert FILE", "", "check --cert and --key"),
        ("--key FILE", "", "--key needs --cert"),
        ("--proxy alpha", "", "Invalid value for '--proxy'"),
    ],
)
def test_unsafe_and_invalid_options_are_refused(tmp_path: Path, options: str, content: str, error: str) -> None:
    (tmp_path / "file").write_text(content)
    result = run_hacore(tmp_path, "web " + options.replace("FILE", f"{tmp_path}/file"))
    assert result.exit_code in {1, 2}
    assert error in result.output


def test_certificate_without_a_password_is_refused(tmp_path: Path) -> None:
    write_certificates(tmp_path)
    result = run_hacore(tmp_path, f"web --listen 0.0.0.0:0 --cert {tmp_path}/member.pem --key {tmp_path}/member.key")
    assert "other machines can reach" in result.output
