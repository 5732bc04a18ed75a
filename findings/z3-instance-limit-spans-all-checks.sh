#!/usr/bin/env bash
# z3-solver 5.4.1.0: the limit `qi.max_instances` counts the instances of all checks of an incremental solver, also
# those that `pop` has removed. Once it is used up, trivial questions are answered with "unknown".
#
# Expected: a limit per check, like `rlimit` and `timeout`.
# hacore's prover keeps its solvers between questions, so it limits them by `rlimit` and `timeout` only.
set -eu
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/venv"
"$work/venv/bin/pip" install -qq --disable-pip-version-check z3-solver==5.4.1.0

output=$("$work/venv/bin/python" - <<'PYTHON'
import z3

node = z3.DeclareSort("Node")
is_up, n = z3.Function("is_up", node, z3.BoolSort()), z3.Const("n", node)
for limit, value in (("qi.max_instances", 5), ("rlimit", 200)):
    solver, answers = z3.SimpleSolver(), []
    solver.set("mbqi", False, limit, value)
    solver.add(z3.ForAll([n], is_up(n)))
    for number in range(9):  # each question needs one instance
        solver.push()
        solver.add(z3.Not(is_up(z3.Const(f"n{number}", node))))
        answers.append(solver.check())
        solver.pop()
    print(f"{limit}:", *answers)
PYTHON
)
echo "$output"
[ "$output" = "qi.max_instances: unsat unsat unsat unsat unsat unsat unknown unknown unknown
rlimit: unsat unsat unsat unsat unsat unsat unsat unsat unsat" ]
