"""Run a command, and fail unless its processes have called most functions of each module that safety rests on.

tools/trusted_base.py defines these modules and the exceptions. A call does not show that a test would notice a wrong
result; `make code-mutants` checks that for a part of the code.
"""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from uuid import uuid4

from tools.safety_check.startup import sitecustomize
from tools.safety_check.startup.sitecustomize import PIPE_VARIABLE, ROOT
from tools.trusted_base import build_graph, find_safety_modules, list_untraced, locate_source

MIN_CALLED_SHARE = 0.6
"""The tests of a driver's settings alone call far fewer of its functions."""
END_OF_CALLS = "end\n"


def run_traced(command: Sequence[str]) -> tuple[int, set[str]]:
    """Return the command's exit code, and FILE:LINE of each function of hacore that its processes have called."""
    path = ROOT / f"build/calls-{uuid4().hex}.pipe"  # test machines have a /tmp of their own, but see the checkout
    path.parent.mkdir(exist_ok=True)
    os.mkfifo(path)
    paths = (str(Path(sitecustomize.__file__).parent), os.environ.get("PYTHONPATH"))
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, paths)), PIPE_VARIABLE: str(path)}
    descriptor = os.open(path, os.O_RDWR)  # as a writer, too, or the pipe would end with the first report
    with os.fdopen(descriptor) as pipe, ThreadPoolExecutor() as pool:
        calls = pool.submit(lambda: {line.strip() for line in iter(pipe.readline, END_OF_CALLS)})
        try:
            code = subprocess.call(command, env=environment)
        finally:
            path.unlink()
            os.write(descriptor, END_OF_CALLS.encode())
        return code, calls.result()


def list_functions(source: Path) -> dict[str, str]:
    """Return the names of a file's functions by FILE:LINE. Those with only a docstring or ``...`` are left out."""
    functions = {}
    for node in ast.walk(ast.parse(source.read_text())):
        if isinstance(node, ast.FunctionDef) and not all(map(_is_constant, node.body)):
            first = node.decorator_list[0] if node.decorator_list else node
            functions[f"{source}:{first.lineno}"] = node.name
    return functions


def _is_constant(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)


def find_problems(sources: Mapping[str, Path], excepted: Collection[str], calls: Collection[str]) -> Iterator[str]:
    """Yield the modules with too few called functions, and the exceptions that are no longer needed."""
    for module, source in sorted(sources.items()):
        functions = list_functions(source)
        missed = [name for place, name in functions.items() if place not in calls]
        is_tested = len(functions) - len(missed) >= MIN_CALLED_SHARE * len(functions)
        if not is_tested and module not in excepted:
            yield f"{module}: no test has called {len(missed)} of its {len(functions)} functions: {', '.join(missed)}"
        elif not missed and module in excepted:
            yield f"{module}: the tests call all its functions, so remove its exception"


def main(command: Sequence[str]) -> int:
    code, calls = run_traced(command)
    if code:
        return code
    sources = {module: ROOT / locate_source(module) for module in find_safety_modules(build_graph())}
    excepted = list_untraced()
    problems = list(find_problems(sources, excepted, calls))
    if not problems:
        print(f"The tests run {len(sources.keys() - excepted)} of the {len(sources)} modules that safety rests on.")
        return 0
    print(*problems, sep="\n")
    if os.environ.get("HACORE_TEST_STRICT") != "1":
        print("Skipped tests may be the cause. With HACORE_TEST_STRICT=1, as in CI, this is a failure.")
        return 0
    print("Add tests to SAFETY_TESTS in the Makefile, or correct the exceptions in tools/trusted_base.py.")
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
