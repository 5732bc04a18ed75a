"""The cause of a container's failed start stays readable in the record from which later probes report it."""

from pathlib import Path
from unittest.mock import MagicMock

import pytest

from hacore.core.evidence.observations import Report
from hacore.core.operations.driver import ServiceError
from hacore.services import container, known_secrets
from hacore.services.container.container_engine import Engine

SID = "container:postgres"
CONFIG = {"image": "postgres", "environment": {"POSTGRES_PASSWORD": "postgres", "ADMIN_PASSWORD": "config"}}


def test_record_keeps_names_and_advice_but_no_secret(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(known_secrets, "_spellings", {})
    known_secrets.remember_config(CONFIG)
    monkeypatch.setattr(container, "RUN_DIR", tmp_path)
    for name in ("systemd", "ControlGroup", "await_turn"):
        monkeypatch.setattr(container, name, MagicMock())
    service = container._Service(SID, CONFIG)
    text = f"user:postgres runs outside {service.engine.slice}"
    advice = "check the engine's configuration"
    monkeypatch.setattr(Engine, "call", MagicMock(side_effect=ServiceError(text, SID, advice=advice)))
    with pytest.raises(ServiceError):
        service.create({})
    expected = Report("failed", text.replace("user:postgres", "user:***"), advice)
    assert container.ContainerDriver.observe(MagicMock(), SID, CONFIG) == [expected]
