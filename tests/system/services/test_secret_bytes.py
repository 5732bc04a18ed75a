"""A program gets the bytes in a secret's file, less a byte order mark and the line end."""

import os
from pathlib import Path

import pytest

from hacore.linux.clock import now_s
from hacore.node.fence_agents import PowerError, query_status
from hacore.services import known_secrets
from hacore.services.container.container_engine import Engine
from tests.support.fence_agent import write_fence_agent
from tests.support.service_handle import fails
from tests.support.waiting import wait_until
from tests.system.services.proc_services import ProcService

LATIN_1 = "Paßwort".encode("latin-1")
SECRETS = [(b"\xef\xbb\xbfhunter22\r\n", b"hunter22"), (LATIN_1 + b"\n", LATIN_1), (b" a b ", b" a b ")]


def write_secret(directory: Path, content: bytes) -> dict[str, str]:
    (directory / "secret").write_bytes(content)
    return {"file": str(directory / "secret")}


@pytest.mark.parametrize(("content", "secret"), [*SECRETS, (b"", b"")])
def test_service_gets_the_bytes(service: ProcService, tmp_path: Path, content: bytes, secret: bytes) -> None:
    """Only commands refuse an empty secret, so that a stored service still starts."""
    service.start('echo "[$A]"; exec sleep 300', environment={"A": write_secret(tmp_path, content)})
    wait_until(lambda: service.log.read_bytes().endswith(b"]\n"))
    assert service.log.read_bytes() == b"[" + secret + b"]\n"


def test_secret_that_is_no_text_is_masked_in_output(tmp_path: Path) -> None:
    known_secrets.read(write_secret(tmp_path, LATIN_1)["file"])
    assert known_secrets.mask(LATIN_1.decode(errors="replace")) == "***"


def test_secret_that_powershell_has_saved_gets_the_advice(service: ProcService, tmp_path: Path) -> None:
    with fails("save the file as UTF-8"):
        service.start(environment={"A": write_secret(tmp_path, "hunter22\r\n".encode("utf-16"))})


def test_container_gets_only_text(tmp_path: Path) -> None:
    config = {"image": "web", "environment": {"A": write_secret(tmp_path, LATIN_1)}}
    with fails("the secret of A is no UTF-8"):
        Engine("container:web", config).read_variables()


@pytest.mark.parametrize(("content", "secret"), SECRETS[:2])
def test_fence_agent_gets_the_bytes_and_cannot_reveal_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: bytes, secret: bytes
) -> None:
    script = f'printf %s "$password" > {tmp_path}/got; echo "ERROR: $password is wrong"; exit 1'
    write_fence_agent(tmp_path / "fence_test", script, ["password"])
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    device = {"agent": "fence_test", "parameters": {"password": write_secret(tmp_path, content)}}
    with pytest.raises(PowerError, match=r": \*\*\* is wrong"):
        query_status(device, now_s() + 30)
    assert (tmp_path / "got").read_bytes() == secret
