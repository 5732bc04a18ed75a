"""Plant a bug in a function, to show that a check finds it."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from pathlib import Path
from types import CodeType
from typing import Any


def compile_changed(function: Any, old: str, new: str) -> CodeType:
    """Return the function's code with ``new`` in place of ``old``, which must occur once."""
    code, source = function.__code__, inspect.getsource(function)
    assert source.count(old) == 1
    module = Path(code.co_filename).read_text().replace(source, source.replace(old, new))
    functions = _walk_code(compile(module, code.co_filename, "exec"))
    return next(it for it in functions if (it.co_name, it.co_firstlineno) == (code.co_name, code.co_firstlineno))


def _walk_code(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _walk_code(constant)
