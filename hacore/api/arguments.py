"""Checks the arguments of the API against their annotations, as click does for the commands.

Otherwise a wrong type could fail after the first write, or count as true or false: ``check=None`` would skip a check.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import wraps
from types import SimpleNamespace
from typing import Any, TypeVar, get_type_hints

import msgspec

from hacore.errors import ArgumentError

T = TypeVar("T")


def convert_argument(name: str, value: object, annotation: Any) -> Any:
    """Return the value as the annotated type. A name that ends in ``_s`` is a duration. Raises ArgumentError."""
    try:
        converted = msgspec.convert(value, annotation, dec_hook=lambda path_type, text: path_type(text))
    except (msgspec.ValidationError, UnicodeEncodeError) as problem:
        raise ArgumentError(f"invalid {name}: {problem}") from None
    if name.endswith("_s") and converted is not None and not converted >= 0:  # NaN fails every comparison
        raise ArgumentError(f"{name} is {converted:g}, but must be a number of seconds, 0 or more")
    return converted


def check_arguments(cls: type[T]) -> type[T]:
    """Make the public methods of a class convert their arguments, other than ``**options``, before they run."""
    for name, method in vars(cls).items():
        if inspect.isfunction(method) and not name.startswith("_"):
            setattr(cls, name, _wrap(method))
    return cls


def _wrap(method: Callable[..., T]) -> Callable[..., T]:
    @wraps(method)
    def call(*args: object, **kwargs: object) -> T:
        bound = inspect.signature(method).bind(*args, **kwargs)
        for name, value in list(bound.arguments.items())[1:]:
            parameter = bound.signature.parameters[name]
            if parameter.kind is not parameter.VAR_KEYWORD:
                # Resolved one by one, because the type of the result may be imported only for type checkers.
                text = f"list[{parameter.annotation}]" if parameter.kind is parameter.VAR_POSITIONAL else None
                hints = SimpleNamespace(__annotations__={name: text or parameter.annotation})
                bound.arguments[name] = convert_argument(name, value, get_type_hints(hints, method.__globals__)[name])
        return method(*bound.args, **bound.kwargs)

    return call
