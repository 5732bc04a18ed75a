"""Write the obligations of a proof in SMT-LIB 2.6, so that another solver can check them."""

from __future__ import annotations

from pathlib import Path

import z3

from model_check.proof.induction import Obligation, ProofVerdict, Prover
from model_check.proof.smt import SmtEncoder
from model_check.proof.step_solver import split_guards


class SmtLibWriter:
    """Writes one self-contained file per obligation, which is unsatisfiable if the obligation holds."""

    def __init__(self, prover: Prover, directory: Path) -> None:
        self._prover, self._directory = prover, directory
        self._encoder = encoder = SmtEncoder(prover.model, has_unique_names=True)
        self._changes = [encoder.change(step) for step in prover.steps]
        self._guards = [[*map(encoder.term, split_guards(step))] for step in prover.steps]
        self._goals = {name: encoder.term(goal) for name, goal in prover.goals.items()}
        self._axioms = z3.And(*encoder.axioms())

    def write(self, obligation: Obligation) -> None:
        """Write DIRECTORY/INVARIANT/STEP.smt2. Raises OSError."""
        encoder, step = self._encoder, self._prover.steps[obligation.step]
        # Fewer assumptions make the claim stronger, so the reader need not trust Z3's choice of them.
        is_selected = obligation.verdict is ProofVerdict.PROVED
        assumed = [name for name in self._prover.invariants if step and (name in obligation.used or not is_selected)]
        solver = z3.SimpleSolver(ctx=encoder.context)
        solver.add(self._axioms, *encoder.not_none(step.params if step else ()))
        solver.add(*(self._goals[name] for name in assumed), *self._guards[obligation.step])
        solver.add(z3.Not(encoder.apply_change(self._goals[obligation.invariant], self._changes[obligation.step])))
        path = self._directory / obligation.invariant.replace(" ", "_") / f"{obligation.step}.smt2"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(
            f"; If unsat: {obligation.claim}\n"
            f"; Asserted: the axioms, the invariants [{', '.join(assumed)}], the step's guard, the negated goal.\n"
            f"(set-logic ALL)\n{solver.to_smt2()}"
        )
