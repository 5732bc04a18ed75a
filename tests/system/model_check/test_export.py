"""Plain TLC, without options and without hacore's code, checks what ``hacore protocol tables --tla`` writes."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

import pytest

from hacore_lab.cli.protocol_commands import ExportChange
from model_check.checks.tla_export import name_model_config
from model_check.checks.tla_spec import SLOW_CONFIGS, read_configs
from model_check.models.configs import LONG_REFINEMENT_CONFIGS, REFINEMENT_CONFIGS
from model_check.tla.tlc import SPEC_DIR, find_jar, find_java
from tests.support.json_answers import ask
from tests.support.repository import ROOT

NO_ERROR = "Model checking completed. No error has been found."
PASSING = {config.name for config in read_configs() if not config.must_fail} - {"MCSimulation"}
FAILING = {f"MustFail{config.name}": config.must_fail for config in read_configs() if config.must_fail}
GENERATED = {
    f"{kind}{name_model_config(config)}": config for config in LONG_REFINEMENT_CONFIGS for kind in ("Model", "Refines")
}
QUICK = (PASSING - SLOW_CONFIGS) | {name for name, config in GENERATED.items() if config in REFINEMENT_CONFIGS}
SLOW = (PASSING | GENERATED.keys()) - QUICK


@pytest.fixture(scope="module")
def exported_once(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("export") / "new/tla"
    answer = ask(ExportChange, 0, "protocol", "tables", "--tla", directory)
    assert sorted(map(Path, answer.files)) == sorted(directory.iterdir())
    return directory


@pytest.fixture
def exported(exported_once: Path, tmp_path: Path) -> Path:
    """A copy for one test, because TLC leaves files behind."""
    return shutil.copytree(exported_once, tmp_path / "tla")


@contextmanager
def start_java(directory: Path, *arguments: str) -> Iterator[IO[str]]:
    """Run a tool of the directory's jar until the block ends, and yield its output."""
    # TLC unpacks its standard modules into Java's temporary directory, where parallel tests would disturb each other.
    environment = os.environ | {"JAVA_TOOL_OPTIONS": f"-Djava.io.tmpdir={directory.parent}"}
    command = [str(find_java()), "-cp", "tla2tools.jar", *arguments]
    with subprocess.Popen(
        command, cwd=directory, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as java:
        assert java.stdout
        try:
            yield java.stdout
        finally:
            java.kill()


def run_plain_tlc(directory: Path, name: str) -> str:
    with start_java(directory, "tlc2.TLC", name) as output:
        return output.read()


def test_each_configuration_has_its_module_and_a_line_in_the_readme(exported: Path) -> None:
    names = {path.stem for path in exported.glob("*.cfg")}
    assert names == QUICK | SLOW | FAILING.keys()
    assert names < {path.stem for path in exported.glob("*.tla")}
    assert names <= set(re.findall(r"^\| `(\w+)` \|", (exported / "README.md").read_text(), re.MULTILINE))


def test_each_module_can_be_parsed(exported: Path) -> None:
    modules = sorted(exported.glob("*.tla"))
    with start_java(exported, "tla2sany.SANY", *(path.name for path in modules)) as output:
        text = output.read()
    assert not re.search("error|abort|exception", text, re.IGNORECASE), text
    assert {path.stem for path in modules} <= set(re.findall(r"Semantic processing of module (\w+)", text))


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    "name", [*sorted(QUICK), *(pytest.param(name, marks=pytest.mark.slow) for name in sorted(SLOW))]
)
@pytest.mark.search
def test_properties_hold(exported: Path, name: str) -> None:
    assert NO_ERROR in run_plain_tlc(exported, name)


@pytest.mark.parametrize("name", sorted(SLOW))
def test_slow_configuration_starts(exported: Path, name: str) -> None:
    with start_java(exported, "tlc2.TLC", name) as output:
        assert any(line.startswith("Finished computing initial states") for line in output)


@pytest.mark.parametrize("name", FAILING)
def test_configuration_that_must_fail_violates_its_property(exported: Path, name: str) -> None:
    # TLC does not name a violated temporal property.
    assert re.search(f"{FAILING[name]} is violated|Error: Temporal propert", run_plain_tlc(exported, name))


@pytest.mark.timeout(600)
def test_unsafe_tables_violate_an_invariant_and_the_specification(tmp_path: Path) -> None:
    directory = tmp_path / "tla"
    ask(ExportChange, 0, "protocol", "tables", "--tla", directory, "--tables", ROOT / "docs/examples/no_fencing.py")
    assert "generated from no_fencing.py" in (directory / "README.md").read_text()
    assert "Invariant FenceBeforeRecover is violated" in run_plain_tlc(directory, "ModelFailover")
    assert "RefinesNext is violated" in run_plain_tlc(directory, "RefinesFailover")


@pytest.mark.timeout(600)
def test_variant_brings_its_rows_invariants_and_configurations(tmp_path: Path) -> None:
    variant, directory = tmp_path / "wrong_invariant.py", tmp_path / "tla"
    approval = (ROOT / "docs/examples/approval.py").read_text()
    variant.write_text(approval.replace("~runs_managed(c, n, s)", "runs_managed(c, n, s)"))
    ask(ExportChange, 0, "protocol", "tables", "--tla", directory, "--tables", variant)
    assert "Invariant DownWhileWaiting is violated" in run_plain_tlc(directory, "VariantOneOfThree")
    assert not (directory / "RefinesFailover.cfg").exists()


@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", ["Core", "MCHACluster"])
def test_sources_need_no_export(tmp_path: Path, name: str) -> None:
    directory = shutil.copytree(SPEC_DIR, tmp_path / "spec")
    shutil.copyfile(find_jar(), directory / "tla2tools.jar")
    assert NO_ERROR in run_plain_tlc(directory, name)
