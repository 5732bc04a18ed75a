"""``python -m hacore`` is ``hacore``, or one of the processes that a node starts for itself."""

import sys

from hacore.node.runtime.programs import import_without_gc, run_program

if __name__ == "__main__" and not run_program(sys.argv[1:]):
    import_without_gc("hacore.admin.cli").main()
