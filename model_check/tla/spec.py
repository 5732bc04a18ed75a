"""Runs TLC on the hand-written specification, together with generated modules."""

import shutil
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from model_check.shared_data import find_shared
from model_check.tla.tlc import TlcResult, run_tlc

SPEC_DIR = find_shared("spec")


def run_spec(module: str, config: str, generated: Mapping[str, str], workers: int = 2) -> TlcResult:
    """Check a module of spec/; a deadlock is no error. Raises TlcError.

    ``generated`` has the text of each further module that is needed, by its name.
    """
    with TemporaryDirectory() as directory:
        for path in SPEC_DIR.glob("*.tla"):
            shutil.copyfile(path, Path(directory, path.name))
        for name, text in generated.items():
            Path(directory, f"{name}.tla").write_text(text)
        return run_tlc(Path(directory, f"{module}.tla"), config, workers=workers, deadlock=False, short_run=True)
