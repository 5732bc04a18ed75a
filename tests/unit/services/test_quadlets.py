"""Which units Podman has generated. The stop of such a unit must also end its containers."""

from pathlib import Path

import pytest

from hacore.services import quadlets


@pytest.fixture(autouse=True)
def generated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quadlets, "GENERATED_DIR", tmp_path)
    for unit, source in {"shop": "web.container", "worker@": "worker@.container", "data": "data.volume"}.items():
        (tmp_path / f"{unit}.service").write_text(f"[Unit]\nSourcePath=/etc/containers/systemd/{source}\n")


@pytest.mark.parametrize(
    ("unit", "has_containers"), [("shop", True), ("worker@1", True), ("data", False), ("other", False)]
)
def test_unit_has_containers_if_its_source_has(unit: str, has_containers: bool) -> None:
    assert quadlets.is_generated(f"{unit}.service") == has_containers


@pytest.mark.parametrize(
    ("file", "unit"), [("web.container", "shop.service"), ("app.pod", "app-pod.service"), ("data.volume", "")]
)
def test_unit_is_found_by_its_source(file: str, unit: str) -> None:
    assert quadlets.find_unit(file) == unit
