"""Finds service types and stores: the built-in ones in a table, others by the entry points of installed packages."""

from __future__ import annotations

from functools import cached_property
from importlib import import_module
from inspect import get_annotations, isabstract
from typing import TYPE_CHECKING, Generic, TypeVar

from hacore.core.errors import HacoreError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from importlib.metadata import EntryPoints

T = TypeVar("T")

RELOAD = "and run `systemctl reload hacore`"


class PluginError(HacoreError):
    """A plug-in is not installed, is installed twice, or is broken. The message names the fix."""


class Plugins(Generic[T]):
    """The subclasses of ``base`` that are built in, or entry points in ``namespace``; messages call each a ``noun``.

    Each is imported on first use. The outcome lasts until the process ends, so that its answers do not change. Daemons
    call :meth:`load_all` at their start, because pip may replace the files later, and a kill has no time for imports.
    """

    def __init__(
        self, namespace: str, base: type[T], noun: str, built_in: Mapping[str, str], reserved: Sequence[str] = ()
    ) -> None:
        """``built_in`` has classes as ``module:name``. Errors list ``reserved`` as known names, too.

        Built-in classes are no entry points, because the search reads the metadata of every installed package.
        """
        self._namespace, self._base, self._noun = namespace, base, noun
        self._built_in, self._reserved = built_in, reserved
        self._outcomes: dict[str, type[T] | str] = {}

    @cached_property
    def _entry_points(self) -> EntryPoints:
        from importlib.metadata import entry_points  # noqa: PLC0415 - slow to import, and not every command needs it

        try:
            return entry_points(group=self._namespace)
        except Exception as problem:
            raise PluginError(f"an installed package has a damaged entry_points.txt ({problem!r}); remove it") from None

    def load(self, name: str) -> type[T]:
        """Return the class with this name. Raises :class:`PluginError`."""
        if name not in self._outcomes:
            try:
                self._outcomes[name] = self._import(name)
            except PluginError as problem:
                self._outcomes[name] = str(problem)
        if isinstance(outcome := self._outcomes[name], str):
            raise PluginError(outcome)
        return outcome

    def load_all(self) -> tuple[dict[str, type[T]], list[str]]:
        """Return the classes that can be loaded, by name, and the errors of the others.

        From then on, a built-in class is also refused if a plug-in has its name.
        """
        loaded, problems, installed = {}, [], set[str]()
        try:
            installed = self._entry_points.names
        except PluginError as problem:
            problems.append(str(problem))
        for name in sorted({*self._built_in, *installed}):
            if name in installed and (conflict := self._find_conflict(name)):
                self._outcomes[name] = conflict
            try:
                loaded[name] = self.load(name)
            except PluginError as problem:
                problems.append(str(problem))
        return loaded, problems

    def _find_conflict(self, name: str) -> str:
        # The wrong driver would report a running service as stopped. But an interrupted pip leaves a package's metadata
        # twice, and both copies name the same class.
        found = {entry.value for entry in self._entry_points.select(name=name)}
        if len({self._built_in.get(name), *found} - {None}) > 1:
            return f"{self._noun} {name!r} is defined by both {self._name_packages(name)}; uninstall one {RELOAD}"
        return ""

    def _name_packages(self, name: str) -> str:
        packages = {entry.dist.name for entry in self._entry_points.select(name=name) if entry.dist}
        return " and ".join(sorted(packages | {"hacore"} if name in self._built_in else packages))

    def _import(self, name: str) -> type[T]:
        if name not in self._built_in:
            self._require_installed(name)
        module, _, attribute = self._built_in.get(name, "").partition(":")
        try:
            return self._check(getattr(import_module(module), attribute) if module else self._entry_points[name].load())
        except (Exception, SystemExit) as problem:
            advice = f"fix or reinstall {self._name_packages(name)} {RELOAD}"
            raise PluginError(f"cannot load {self._noun} {name!r} ({problem!r}); {advice}") from None

    def _require_installed(self, name: str) -> None:
        if name not in self._entry_points.names:
            from hacore.spelling import suggest_closest  # noqa: PLC0415  # daemons do not need it

            names = sorted({*self._entry_points.names, *self._built_in, *self._reserved})
            known = "; ".join(filter(None, (", ".join(names), suggest_closest(name, names))))
            advice = f"if it is a plug-in, install it here {RELOAD}"
            raise PluginError(f"unknown {self._noun} {name!r} (known: {known}); {advice}")
        if conflict := self._find_conflict(name):
            raise PluginError(conflict)

    def _check(self, loaded: object) -> type[T]:
        """Return a class that defines all abstract methods and annotated attributes of its bases. Raises TypeError."""
        if not (isinstance(loaded, type) and issubclass(loaded, self._base)):
            raise TypeError(f"it is not a subclass of {self._base.__name__}")
        bases = [base for base in loaded.__mro__[1:] if issubclass(base, self._base)]
        declared = (name for base in bases if isabstract(base) or base is self._base for name in get_annotations(base))
        missing = [name for name in declared if not hasattr(loaded, name)]
        missing += [name for name in dir(loaded) if getattr(getattr(loaded, name, None), "__isabstractmethod__", False)]
        if missing:
            raise TypeError(f"{loaded.__name__} does not define {', '.join(missing)}")
        return loaded
