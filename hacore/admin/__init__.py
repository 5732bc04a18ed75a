"""Everything that serves operators: API, command line, findings, status page and import. No node loads it."""

import gc
import sys
from importlib import import_module
from types import ModuleType


def import_without_gc(name: str) -> ModuleType:
    """Import a module of the command line, and exempt all objects that exist then from garbage collection.

    Classes and functions last until the process ends, so a search for garbage among them only costs time.
    """
    if name in sys.modules or not gc.isenabled():
        return import_module(name)
    gc.disable()
    try:
        return import_module(name)
    finally:
        gc.freeze()
        gc.enable()
