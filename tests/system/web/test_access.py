"""Who can read the status page: requests to the real server."""

import shutil
import ssl
import sys
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.support.needs import needs
from tests.support.processes import run_command, try_command
from tests.system.web.serving import serve

PASSWORD = "correct horse: bättery"


def request(url: str, method: str = "GET", source: str = "127.0.0.1", ca: Path | None = None, **headers: str) -> int:
    """Return the status of the answer, which must have the security headers."""
    parts = urlsplit(url)
    connection = HTTPConnection(parts.netloc, source_address=(source, 0))
    if ca:
        connection = HTTPSConnection(parts.netloc, context=ssl.create_default_context(cafile=ca))
    with closing(connection):
        connection.request(
            method, parts.path, headers={name.replace("_", "-"): value for name, value in headers.items()}
        )
        response = connection.getresponse()
        assert response.headers["Content-Security-Policy"].startswith("default-src 'none'")
        return response.status


def test_requests_of_other_sites_and_writes_are_refused(tmp_path: Path) -> None:
    with serve(tmp_path) as url:
        assert url.startswith("http://127.0.0.1:")
        assert [request(url, host=host) for host in ("localhost:1", "[::1]:9652")] == [200, 200]
        assert {request(url, host=host) for host in ("example.org", "127.0.0.1.example.org", "")} <= {400, 421}
        assert request(url, sec_fetch_site="cross-site") == 200
        assert request(f"{url}api/status", sec_fetch_site="cross-site") == 403
        assert request(f"{url}api/status", "POST") == 405
        assert {request(url + path) for path in ("../server.py", "api/x")} == {404}
        assert request(f"{url}api/why/") == 503, "there is no cluster"


def test_only_the_proxy_is_answered(tmp_path: Path) -> None:
    with serve(tmp_path, "--proxy", "127.0.0.2", "--host", "ha.example.org") as url:
        assert request(url, source="127.0.0.2", host="ha.example.org") == 200
        assert request(url, source="127.0.0.2", host="example.org") == 421
        assert request(url, x_forwarded_for="127.0.0.2") == 403


@needs("openssl")
def test_tls_with_a_password(tmp_path: Path) -> None:
    cert, key, password = (tmp_path / name for name in ("web.crt", "web.key", "password"))
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=alpha"
    run_command(*make.split(), "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert)
    password.write_text(f"{PASSWORD}\n")
    right, wrong = (f"Basic {b64encode(f'me:{text}'.encode()).decode()}" for text in (PASSWORD, PASSWORD[:-1]))
    with serve(tmp_path, "--cert", cert, "--key", key, "--password-file", password) as url:
        for path in ("", "page.js", "api/status"):
            assert {request(url + path, ca=cert, authorization=header) for header in ("", wrong, "Basic ä")} == {401}
            assert request(url + path, ca=cert, authorization=right, host="alpha") == 200


@pytest.mark.slow
def test_installed_package_needs_no_checkout(tmp_path: Path, recorded: Path) -> None:
    checkout, hacore = tmp_path / "checkout", str(tmp_path / "venv/bin/hacore")
    shutil.copytree(Path(__file__).parents[3], checkout, ignore=shutil.ignore_patterns(".*", "__pycache__"))
    run_command(sys.executable, "-m", "venv", tmp_path / "venv")
    install = [str(tmp_path / "venv/bin/pip"), "install", "-q", "-c", "constraints.txt"]
    run_command(*install, ".", cwd=checkout)
    assert "pip install '.[web]' in hacore's sources" in try_command(hacore, "web").stderr
    run_command(*install, ".[web]", cwd=checkout)
    shutil.rmtree(checkout)
    with serve(recorded, program=("env", "-i", "PATH=", hacore)) as url:
        paths = ["", "page.js", "api/status", "api/cluster", "api/why/", "api/history"]
        assert {request(url + path) for path in paths} == {200}
