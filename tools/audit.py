"""``make audit``: checks the pinned dependencies for known vulnerabilities, with pip-audit.

Exits with 1 if there are any, and with 2 if some dependencies could not be checked: pip-audit itself then reports
success.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import venv
from pathlib import Path
from typing import Any

PINS = Path(__file__).parents[1] / "constraints.txt"


def audit() -> list[dict[str, Any]]:
    """Return pip-audit's result for each dependency; nothing if pip-audit fails."""
    with tempfile.TemporaryDirectory() as directory:
        programs, result = Path(directory, "bin"), Path(directory, "result.json")
        venv.create(directory, with_pip=True)
        subprocess.run([programs / "pip", "-qq", "--disable-pip-version-check", "install", "pip-audit"], check=True)
        options = ["--no-deps", "--disable-pip", "--progress-spinner", "off", "--format", "json", "--output", result]
        subprocess.run([programs / "pip-audit", "-r", PINS, *options], check=False, stderr=subprocess.DEVNULL)
        found: list[dict[str, Any]] = json.loads(result.read_text())["dependencies"] if result.exists() else []
        return found


def main() -> int:
    """Print the vulnerabilities. Returns the exit code."""
    dependencies = audit()
    checked = [package for package in dependencies if "vulns" in package]
    vulnerabilities = [(package, vulnerability) for package in checked for vulnerability in package["vulns"]]
    for package, vulnerability in vulnerabilities:
        fixed = ", ".join(vulnerability["fix_versions"]) or "no version"
        print(f"{package['name']} {package['version']}: {vulnerability['id']}, fixed in {fixed}")
    pinned = sum(1 for line in PINS.read_text().splitlines() if "==" in line)
    print(f"{len(checked)} of {pinned} dependencies checked, {len(vulnerabilities)} known vulnerabilities")
    if len(checked) < pinned:
        print("NOT ALL WERE CHECKED: pip-audit has no data about the others; run this with access to the internet")
        return 2
    return 1 if vulnerabilities else 0


if __name__ == "__main__":
    sys.exit(main())
