"""Tests for authors of plug-ins, which they run with pytest: docs/howto/service-type.md."""

import sys

if pytest := sys.modules.get("pytest"):  # the machine on which a driver is called may lack it
    pytest.register_assert_rewrite("hacore.testing.driver_contract")  # so that a failure shows its values
