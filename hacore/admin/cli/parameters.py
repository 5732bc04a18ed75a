'''Derives the arguments and options of a command from the signature of its function, so that each is declared once::

    @command
    def drain(node: str, *, force: bool = option("Do not ask.")) -> None:
        """The help text."""

A positional parameter is an argument, and a keyword-only one is an option of the same name, without the unit ``_s``.
The type decides the rest: a bool is a flag, a Literal is a choice, a tuple may be repeated, and None may be left out.
A parameter that commands share is a type such as ``DryRun``, which is annotated with its decorator.
Each command also gets --json: see :mod:`hacore.admin.cli.json_output`.
'''

from __future__ import annotations

from collections.abc import Callable
from inspect import Parameter, signature
from types import NoneType
from typing import Annotated, Any, Literal, TypeAlias, get_args, get_origin

import click

from hacore.admin.cli.json_output import json_option

Function: TypeAlias = Callable[..., Any]
Decorator: TypeAlias = Callable[[Function], Function]


def option(text: str | None, *flags: str, **settings: Any) -> Any:
    """Declare an option with its help. ``flags`` replace its name; ``settings`` are those of ``click.option``."""
    return {"help": text, "flags": flags, "show_default": "default" in settings, **settings}


def argument(**settings: Any) -> Any:
    """Declare the settings of ``click.argument`` that the type does not show."""
    return settings


def command(function: Function) -> click.Command:
    """Return the command that runs a function. Its docstring is the help."""
    return click.command()(from_signature(function))


def from_signature(function: Function) -> Function:
    """Add the parameters in a function's signature, for a command that has further decorators of click."""
    function = json_option(function)
    for parameter in reversed([*signature(function, eval_str=True).parameters.values()]):
        function = _declare(parameter)(function)
    return function


def _declare(parameter: Parameter) -> Decorator:
    name, kind = parameter.name, parameter.annotation
    origin, type_arguments = get_origin(kind), get_args(kind)
    if origin is Annotated:
        shared: Decorator = type_arguments[1]
        return shared
    settings = {} if parameter.default is Parameter.empty else dict(parameter.default)
    if origin is Literal:
        settings["type"] = click.Choice(type_arguments)
    if parameter.kind is Parameter.POSITIONAL_OR_KEYWORD:
        derived: dict[str, Any] = {"nargs": -1} if origin is tuple else {"required": NoneType not in type_arguments}
        return click.argument(name, **derived | settings)
    if not settings:  # another decorator declares it
        return lambda function: function
    flags = settings.pop("flags") or ["--" + name.removesuffix("_s").replace("_", "-")]
    if kind is bool:
        settings["is_flag"] = True
    return click.option(*flags, name, multiple=origin is tuple, **settings)
