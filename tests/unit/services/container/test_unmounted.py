"""The search for a file system of fstab that a container needs, but that is not mounted."""

from pathlib import Path

import pytest

from hacore.services.container import container_layout

FSTAB = """
#server:/old {root}/old nfs defaults
server:/files {root}/files/ nfs defaults
server:/shop {root}/files/shop nfs defaults
proc {root}/link/proc proc defaults
/dev/sdb none swap sw
"""


@pytest.mark.parametrize(
    ("path", "point"),
    [
        ("{root}/files/shop", "{root}/files"),
        ("{root}/files2", ""),
        ("{root}/old/shop", ""),
        ("{root}/link/proc/1", ""),
        ("none", ""),  # the name of a volume
    ],
)
def test_unmounted_point_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str, point: str) -> None:
    (tmp_path / "link").symlink_to("/")
    (tmp_path / "fstab").write_text(FSTAB.format(root=tmp_path))
    monkeypatch.setattr(container_layout, "FSTAB", str(tmp_path / "fstab"))
    assert container_layout.find_unmounted(path.format(root=tmp_path)) == point.format(root=tmp_path)


def test_machine_may_have_no_fstab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(container_layout, "FSTAB", str(tmp_path / "fstab"))
    assert container_layout.find_unmounted("/srv") == ""
