"""``python -m hacore`` is ``hacore``, or one of the processes that a node starts for itself."""

import sys
from importlib import import_module

from hacore.runtime.programs import run_program

if __name__ == "__main__" and not run_program(sys.argv[1:]):
    import_module("hacore.cli").main()
