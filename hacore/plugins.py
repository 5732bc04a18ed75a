"""Finds service types and stores, including the built-in ones, through the entry points of the installed packages."""

from __future__ import annotations

from functools import cached_property
from inspect import get_annotations, isabstract
from typing import TYPE_CHECKING, Generic, TypeVar

from hacore.core.errors import HacoreError

if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.metadata import EntryPoints

T = TypeVar("T")

RELOAD = "and run `systemctl reload hacore`"


class PluginError(HacoreError):
    """A plug-in is not installed, is installed twice, or is broken. The message names the fix."""


class Plugins(Generic[T]):
    """The subclasses of ``base`` among the entry points in ``namespace``; messages call each name a ``noun``.

    Each is imported on first use. The outcome lasts until the process ends, so that its answers do not change. Daemons
    call :meth:`load_all` at their start, because pip may replace the files later, and a kill has no time for imports.
    """

    def __init__(self, namespace: str, base: type[T], noun: str, built_in: Sequence[str] = ()) -> None:
        """``built_in`` are further names that errors list as known, although they are no plug-ins."""
        self._namespace, self._base, self._noun, self._built_in = namespace, base, noun, built_in
        self._outcomes: dict[str, type[T] | str] = {}

    @cached_property
    def _entry_points(self) -> EntryPoints:
        from importlib.metadata import entry_points  # noqa: PLC0415 - slow to import, and not every command needs it

        try:
            return entry_points(group=self._namespace)
        except Exception as problem:
            raise PluginError(f"an installed package has a damaged entry_points.txt ({problem!r}); remove it") from None

    def list_names(self) -> list[str]:
        """Return the installed names, without importing anything. Raises :class:`PluginError`."""
        return sorted(self._entry_points.names)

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
        """Return the classes that can be loaded, by name, and the errors of the others."""
        try:
            names = self.list_names()
        except PluginError as problem:
            return {}, [str(problem)]
        if not names:
            return {}, [f"no {self._noun} is registered; install hacore from its sources {RELOAD}"]
        loaded, problems = {}, []
        for name in names:
            try:
                loaded[name] = self.load(name)
            except PluginError as problem:
                problems.append(str(problem))
        return loaded, problems

    def _import(self, name: str) -> type[T]:
        subject, found = f"{self._noun} {name!r}", self._entry_points.select(name=name)
        if not found:
            from hacore.spelling import suggest_closest  # noqa: PLC0415  # daemons do not need it

            names = sorted([*self.list_names(), *self._built_in])
            known = ", ".join(names)
            if not self.list_names():
                known = "none, so hacore itself was not installed with pip"
            if question := suggest_closest(name, names):
                known = f"{known}; {question}"
            raise PluginError(f"unknown {subject} (known: {known}); if it is a plug-in, install it here {RELOAD}")
        packages = " and ".join(sorted(entry.dist.name for entry in found if entry.dist))
        # The wrong driver would report a running service as stopped. But an interrupted pip leaves a package's metadata
        # twice, and both copies name the same class.
        if len({entry.value for entry in found}) > 1:
            raise PluginError(f"{subject} is defined by both {packages}; uninstall one {RELOAD}")
        try:
            return self._check(found[name].load())
        except (Exception, SystemExit) as problem:
            raise PluginError(f"cannot load {subject} ({problem!r}); fix or reinstall {packages} {RELOAD}") from None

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
