"""The warnings that ``hacore status`` shows."""

import json
from pathlib import Path

from tests.unit.admin.cli.fake_cluster import run_hacore


def list_warnings(directory: Path) -> dict[tuple[str, str], str]:
    details = json.loads(run_hacore(directory, "status --json").stdout or "{}").get("warnings", ())
    return {(warning["code"], warning["subject"]): warning["text"] for warning in details}
