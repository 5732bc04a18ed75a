"""Run the commands of docs/tutorial.md on a local cluster, and write what they print into the page.

    python -m tools.tutorial

Commands are the lines that begin with "$ ". The cluster is started in the background, as if in a terminal of its own.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from itertools import takewhile
from pathlib import Path
from shutil import rmtree
from tempfile import NamedTemporaryFile

PAGE = Path(__file__).parents[1] / "docs" / "tutorial.md"
DIRECTORY = Path.home() / "hacore-cluster"
PROMPT = "    $ "
CONTINUATION = "    >"
PAUSE_S = 4.0
"""Pause after each command, about as long as a reader needs."""
END_OF_OUTPUT = "--- done ---"


class Shell:
    """A shell in which one command after the other is typed."""

    def __init__(self) -> None:
        env = {**os.environ, "HACORE_DIR": str(DIRECTORY), "COLUMNS": "80"}
        env["PATH"] = f"{Path(sys.executable).parent}:{env['PATH']}"
        self._bash = subprocess.Popen(
            ["bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=env
        )

    def run(self, command: str) -> list[str]:
        """Return the lines that a command prints."""
        assert self._bash.stdin
        assert self._bash.stdout
        self._bash.stdin.write(f"{command}\necho; echo '{END_OF_OUTPUT}'\n")
        self._bash.stdin.flush()
        output = "".join(iter(self._bash.stdout.readline, f"{END_OF_OUTPUT}\n"))
        return [line for line in output.splitlines() if line]

    def close(self) -> None:
        self._bash.kill()
        self._bash.wait()


def follow(lines: list[str], log: Path) -> list[str]:
    """Return the page's lines with the output of this run. The cluster writes its own output to ``log``."""
    shell, cluster, result, in_output = Shell(), None, list[str](), False
    try:
        for number, line in enumerate(lines, 1):
            if line.startswith(PROMPT):
                continued = [*takewhile(lambda it: it.startswith(CONTINUATION), lines[number:])]
                command, in_output = "\n".join(it[len(PROMPT) :] for it in (line, *continued)), True
                print(f"$ {command}", flush=True)
                if " local up" in command:
                    with log.open("w") as stdout:
                        cluster = subprocess.Popen(
                            [sys.executable, "-m", "hacore", *command.replace("~", str(Path.home())).split()[1:]],
                            stdout=stdout,
                            cwd=PAGE.parent,
                        )
                    time.sleep(PAUSE_S)
                    output = log.read_text().splitlines()
                else:
                    output = shell.run(command)
                    time.sleep(PAUSE_S)
                result += [line, *continued]
                result += [f"    {text.replace(str(Path.home()), '~')}" for text in output]
            elif not in_output or not line.startswith("    "):
                in_output = False
                result.append(line)
    finally:
        shell.close()
        if cluster:
            cluster.terminate()
            cluster.wait()
    return result


def main() -> None:
    if DIRECTORY.exists():
        raise SystemExit(f"{DIRECTORY} exists; remove it first")
    try:
        with NamedTemporaryFile() as log:
            text = "\n".join(follow(PAGE.read_text().splitlines(), Path(log.name)))
        PAGE.write_text(f"{text}\n")
    finally:
        rmtree(DIRECTORY, ignore_errors=True)


if __name__ == "__main__":
    main()
