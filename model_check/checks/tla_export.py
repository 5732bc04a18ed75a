"""Export what TLC checks, so that TLC and its editors can check it without hacore.

These tools look for X.cfg next to X.tla, and for other modules in the same directory. So the export is one flat
directory, in which each configuration has a module with its name.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path
from string import Template

from hacore.core.protocol.table import Table
from model_check.checks.safety import build_checked_model
from model_check.checks.tla_spec import SLOW_CONFIGS, SpecConfig, list_features, read_configs, restrict_to_compared_runs
from model_check.language.ground import GroundModel
from model_check.models.configs import LONG_REFINEMENT_CONFIGS, REFINEMENT_CONFIGS, ModelConfig
from model_check.tla.cross_check import format_refinement_settings, format_tables
from model_check.tla.module_writer import format_name, module_text
from model_check.tla.tlc import OPTIONS_PATTERN, SPEC_DIR, identify_tlc
from model_check.variant import as_variant, has_own_steps

README_TEMPLATE = files("model_check.checks") / "tla_export.md.in"
INCOMPLETE_MODULES = frozenset({"InterlockRefines", "Refines", "TraceHACluster"})
"""Modules of spec/ that cannot be parsed without generated ones."""


@dataclass(frozen=True)
class ExportedConfig:
    """The texts of NAME.cfg and NAME.tla, and their line in the README."""

    name: str
    settings: str
    module: str
    sentence: str
    is_slow: bool


def write_export(directory: Path, tables: Mapping[str, Table], source: str) -> list[Path]:
    """Write all files into an empty directory, and return them. Raises :class:`model_check.tla.tlc.TlcError`.

    ``source``: where the tables are from, for the README.
    """
    build = identify_tlc()
    configs = [*_list_spec_configs(), *_list_generated_configs(tables)]

    texts = {path.name: path.read_text() for path in SPEC_DIR.glob("*.tla") if path.stem not in INCOMPLETE_MODULES}
    texts["Tables.tla"] = format_tables(tables)
    for config in configs:
        texts[f"{config.name}.cfg"] = config.settings
        texts[f"{config.name}.tla"] = config.module
    rows = "\n".join(map(_format_row, configs))
    texts["README.md"] = Template(README_TEMPLATE.read_text()).substitute(build._asdict(), source=source, rows=rows)

    directory.mkdir(parents=True, exist_ok=True)
    for name, text in texts.items():
        (directory / name).write_text(text, encoding="utf8")
    shutil.copyfile(build.jar, directory / "tla2tools.jar")
    return sorted(directory.iterdir())


def _list_spec_configs() -> Iterator[ExportedConfig]:
    """Yield the configurations of spec/ that need no options: first those that must hold."""
    for config in sorted(read_configs(), key=lambda config: (config.must_fail != "", config.name)):
        if not OPTIONS_PATTERN.search(config.text):
            yield _export_spec(config)


def _export_spec(config: SpecConfig) -> ExportedConfig:
    name, sentence = config.name, config.sentence
    if config.must_fail:
        name = f"MustFail{name}"
        sentence = f"Must violate {config.must_fail}: {sentence}"
    own_module = SPEC_DIR / f"{name}.tla"
    if own_module.exists():
        module = own_module.read_text()
    else:
        module = f"---- MODULE {name} ----\n\\* {sentence}\nEXTENDS {config.module}\n====\n"
    return ExportedConfig(name, config.text, module, sentence, config.name in SLOW_CONFIGS)


def _list_generated_configs(tables: Mapping[str, Table]) -> Iterator[ExportedConfig]:
    for config in LONG_REFINEMENT_CONFIGS:
        model = _export_model(f"Model{name_model_config(config)}", config, tables)
        yield model
        if not has_own_steps(tables):
            yield _export_refinement(config, model)
    for config in as_variant(tables).configs:
        yield _export_model(f"Variant{name_model_config(config)}", config, tables)


def _export_model(name: str, config: ModelConfig, tables: Mapping[str, Table]) -> ExportedConfig:
    model = build_checked_model(config, tables)
    restrict_to_compared_runs(model)
    settings = f"\\* {config.sentence}\nSPECIFICATION Spec\n"
    settings += "".join(f"INVARIANT {format_name(invariant)}\n" for invariant in ("TypeOK", *model.invariants))
    module = module_text(GroundModel(model), name)
    return ExportedConfig(name, settings, module, config.sentence, is_slow=config not in REFINEMENT_CONFIGS)


def _export_refinement(config: ModelConfig, model: ExportedConfig) -> ExportedConfig:
    """Return a copy of ``spec/Refines.tla`` that extends this model."""
    name = f"Refines{name_model_config(config)}"
    sentence = f"Each step of {model.name} is a step of HACluster."
    settings = f"\\* {sentence}\n{format_refinement_settings(config, list_features(config))}"
    module = (SPEC_DIR / "Refines.tla").read_text()
    module = module.replace("MODULE Refines", f"MODULE {name}").replace("EXTENDS Model", f"EXTENDS {model.name}")
    return ExportedConfig(name, settings, module, sentence, model.is_slow)


def name_model_config(config: ModelConfig) -> str:
    """Return the end of the names of a configuration's modules, such as PowerFencing."""
    return re.sub(r"\W", "", config.name.title())


def _format_row(config: ExportedConfig) -> str:
    is_slow = "yes" if config.is_slow else ""
    return f"| `{config.name}` | {config.sentence} | {is_slow} |"
