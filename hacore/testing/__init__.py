"""Tests for authors of plug-ins, which they run with pytest: docs/howto/service-type.md."""

import pytest

pytest.register_assert_rewrite("hacore.testing.driver_contract")  # so that a failure shows its values
