"""``python -m hacore`` is ``hacore``, or one of the processes that a node starts for itself."""

import sys

from hacore.node.runtime.programs import run_program

if __name__ == "__main__" and not run_program(sys.argv[1:]):
    from hacore.admin import import_without_gc

    import_without_gc("hacore.admin.cli").main()
