"""Compare the explorer with TLC, and the model with the hand-written specification.

The explorer and TLC read the same declaration in different ways: the explorer turns it into numbers, TLC gets symbolic
text. So equal numbers of states are evidence that both are right.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Protocol

from hacore.core.protocol.table import Table
from model_check.language.ground import GroundModel
from model_check.language.model import Model
from model_check.tla import module_writer, tlc
from model_check.tla.spec import run_spec

MODULE_NAME = "Model"


class HasCounts(Protocol):
    """The counts to compare, as in :class:`model_check.explore.result.Exploration`."""

    @property
    def distinct(self) -> int: ...
    @property
    def generated(self) -> int: ...
    @property
    def depth(self) -> int: ...


@dataclass(frozen=True)
class Counts:
    """Numbers of states, of steps that lead to them (including initial states), and of levels."""

    distinct: int
    generated: int
    depth: int


@dataclass(frozen=True)
class CrossCheck:
    """The counts of the explorer and of TLC, and how long TLC took."""

    explorer: Counts
    tlc: Counts
    seconds: float

    @property
    def is_equal(self) -> bool:
        """Whether all counts agree, including the steps: generated guards never make TLC take a step twice."""
        return self.explorer == self.tlc


def compare_with_tlc(
    model: Model,
    ground: GroundModel,
    exploration: HasCounts,
    *,
    chosen: Mapping[str, object] | None = None,
    short_run: bool = False,
) -> CrossCheck:
    """Enumerate the model with TLC, too.

    ``exploration``: of all states, with the same fields chosen. TLC also checks the types. It
    uses one worker, because with more its levels are not those of a breadth-first search. Raises
    :class:`model_check.tla.tlc.TlcError`, also if TLC finds a value outside its type.
    """
    settings = module_writer.config_text(model, ground, ["TypeOK"], chosen=chosen)
    with TemporaryDirectory() as folder:
        spec = Path(folder) / f"{MODULE_NAME}.tla"
        spec.write_text(module_writer.module_text(model, MODULE_NAME, ground))
        answer = tlc.run_tlc(spec, settings, workers=1, deadlock=False, short_run=short_run)
    if answer.verdict is not tlc.TlcVerdict.OK:
        raise tlc.TlcError(f"TLC stopped: {answer.violated_property} does not hold in {answer.trace[-1].state}")
    return CrossCheck(
        Counts(exploration.distinct, exploration.generated, exploration.depth),
        Counts(answer.distinct, answer.generated, answer.depth),
        answer.seconds,
    )


def compare_with_spec(
    model: Model, ground: GroundModel, tables: Mapping[str, Table], features: Iterable[str]
) -> tlc.TlcResult:
    """Check with TLC that every step of the model is a step of ``spec/HACluster.tla``, as defined in
    ``spec/Refines.tla``.

    ``tables``: those from which the model is made. ``features``: those of the specification that the model may use.
    The property RefinesInit is about the initial state, RefinesNext about all others.
    Raises :class:`model_check.tla.tlc.TlcError`.
    """
    settings = (
        module_writer.config_text(model, ground, ()).replace("  Spec\n", "  MappedSpec\n")
        + "PROPERTIES\n  RefinesInit\n  RefinesNext\n"
    )
    quoted = ", ".join(f'"{feature}"' for feature in features)
    settings += f"CONSTANT Features = {{{quoted}}}\n"
    modules = {MODULE_NAME: module_writer.module_text(model, MODULE_NAME, ground), "Tables": _format_tables(tables)}
    return run_spec("Refines", settings, modules)


def _format_tables(tables: Mapping[str, Table]) -> str:
    """Return the module Tables, which ``spec/Refines.tla`` describes."""
    shown = " @@ ".join(f'"{state.name}" :> "{state.public_name}"' for state in tables["lrm"].states)
    targets = " @@ ".join(f'"{row.id}" :> "{row.target}"' for row in tables["service"].rows)
    return f"---- MODULE Tables ----\nEXTENDS TLC\nShownAs == {shown}\nTargets == {targets}\n====\n"
