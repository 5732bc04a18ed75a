"""A damaged invitation is refused before anything is installed, and a witness's archive never gets a node's keys."""

import json
from contextlib import suppress
from hashlib import sha256
from io import BytesIO
from pathlib import Path

import pytest
from hypothesis import given
from msgspec.structs import replace

from hacore.admin.api.setup import CommonSettings
from hacore.admin.api.setup.invitation import Invitation, format_invitation, parse_invitation
from hacore.admin.machine.credentials import (
    create_credentials,
    extract_root_password,
    is_complete_archive,
    rotate_credentials,
)
from hacore.core.errors import InvalidInputError
from tests.support.damaged_input import damage_bytes, damage_json


@pytest.fixture
def valid(tmp_path: Path) -> Invitation:
    archive = create_credentials(tmp_path, {"beta": ["10.0.0.2"]}, with_authority=True).read_archive("beta")
    return Invitation("beta", ["10.0.0.2"], ["alpha"], ["https://10.0.0.1:2379"], archive, CommonSettings())


def test_any_damage_is_noticed(valid: Invitation) -> None:
    assert parse_invitation(BytesIO(b"Welcome\n" + format_invitation(valid)), "FILE") == valid

    @given(damage_bytes(format_invitation(valid)))
    def parse(text: bytes) -> None:
        with suppress(InvalidInputError):
            assert parse_invitation(BytesIO(text), "FILE") == valid

    parse()


@pytest.mark.parametrize("before", [b"\xef\xbb\xbf", "Grüße\r\n".encode("cp1252")])
def test_byte_order_mark_and_banner_are_skipped_and_nothing_later_is_read(valid: Invitation, before: bytes) -> None:
    pipe = BytesIO(before + format_invitation(valid) + b"\r\nlater")
    assert parse_invitation(pipe, "FILE") == valid
    assert pipe.read() == b"later"


def test_invitation_that_powershell_has_saved_gets_the_advice(valid: Invitation) -> None:
    saved = format_invitation(valid).decode().encode("utf-16")
    with pytest.raises(InvalidInputError, match=r"FILE:1: .* save the file as UTF-8"):
        parse_invitation(BytesIO(saved), "FILE")


def test_endless_line_is_refused() -> None:
    with Path("/dev/zero").open("rb") as file, pytest.raises(InvalidInputError, match="limit of 64 MiB"):
        parse_invitation(file, "FILE")


def test_forged_checksum_lets_no_unreadable_archive_pass(valid: Invitation) -> None:
    contents = damage_json(json.loads(format_invitation(valid))["content"])
    forged = contents.map(lambda it: b'{"sha256":"%s","content":%s}' % (sha256(it).hexdigest().encode(), it))

    @given(forged | damage_bytes(valid.archive).map(lambda it: format_invitation(replace(valid, archive=it))))
    def parse(text: bytes) -> None:
        with suppress(InvalidInputError):
            assert extract_root_password(parse_invitation(BytesIO(text), "FILE").archive)

    parse()


@pytest.mark.usefixtures("valid")
def test_renewal_without_the_store_gives_a_witness_only_its_own_key(tmp_path: Path) -> None:
    create_credentials(tmp_path, {"gamma": ["10.0.0.3"]}, witnesses=["gamma"])
    renewed = rotate_credentials(tmp_path, "certificates")
    assert is_complete_archive(renewed.read_archive("gamma"), for_witness=True)
    assert extract_root_password(renewed.read_archive("beta"))
