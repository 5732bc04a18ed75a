"""Reports a watchdog that was never seen to reset its machine."""

from __future__ import annotations

from hacore.node.config.machine import WatchdogDevice


def name_untested_watchdog(configured: WatchdogDevice) -> str:
    """Return the identity of the node's watchdog if no test has a result for it; otherwise "".

    A node refuses a watchdog that is missing, or has failed its test, so that is another problem.
    """
    watchdog = configured.describe()
    if watchdog is None or watchdog.reset_test:
        return ""
    return watchdog.identity or str(watchdog.path)
