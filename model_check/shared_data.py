"""Finds the directories that the wheel installs outside its packages."""

from importlib import metadata
from pathlib import Path


def find_shared(name: str) -> Path:
    """Return the directory ``spec`` of a checkout, or else its installed copy."""
    in_checkout = Path(__file__).parents[1] / name
    if (in_checkout / "README.md").exists():
        return in_checkout
    installed = (file for file in metadata.files("hacore") or () if file.match(f"share/hacore/{name}/README.md"))
    return next((Path(file.locate()).parent for file in installed), in_checkout)
