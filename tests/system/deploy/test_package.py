"""The content of the Debian package. The slow tests install it."""

import subprocess
from pathlib import Path

import pytest

from hacore import __version__
from hacore.admin.cli import SECTIONS
from tests.project.doc_pages import find_named_pages
from tests.support.needs import needs
from tests.support.systemd_machine import ROOT

pytestmark = [needs("dh", "man", "/usr/bin/python3"), pytest.mark.timeout(600)]


def test_unpacked_package_runs(package: Path, tmp_path: Path) -> None:
    def run(*command: str | Path) -> str:
        done = subprocess.run(
            command, cwd=tmp_path, env={"PATH": "/usr/bin"}, capture_output=True, text=True, check=True
        )
        assert done.stderr == ""
        return done.stdout

    run("dpkg-deb", "--extract", package, ".")
    (tmp_path / "usr/bin/python3").symlink_to("/usr/bin/python3")
    python = tmp_path / "usr/lib/hacore/bin/python"
    assert run(python, "-P", "usr/bin/hacore", "--version") == f"hacore {__version__}\n"
    imports = "import apprise, hacore.admin.api.metrics, hacore.admin.api.setup.join, "
    imports += "hacore.admin.web.status_page, model_check.shared_data as data"
    spec = Path(run(python, "-Pc", f"{imports}; print(data.find_shared('spec').resolve())").strip())
    assert spec == tmp_path / "usr/lib/hacore/share/hacore/spec"
    for tag in ("311", "312", "313"):
        assert list(tmp_path.glob(f"usr/lib/hacore/lib/python3/site-packages/msgspec/*.cpython-{tag}-*.so"))
    units = {path.name for path in tmp_path.glob("lib/systemd/system/*")}
    assert units == {path.name for path in ROOT.glob("packaging/systemd/*")}
    named = find_named_pages(tmp_path / "usr/lib/hacore")
    assert "model_check/README.md" in named
    assert [page for page in named if not (tmp_path / "usr/share/doc/hacore" / page).exists()] == []
    manual = run("man", "--warnings=mac", "--local-file", "usr/share/man/man1/hacore.1.gz")
    assert [
        name for title in filter(None, SECTIONS) for name in SECTIONS[title] if f"Usage: hacore {name} " not in manual
    ] == []
