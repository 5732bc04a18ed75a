"""`add` and `doctor` name the services that have an address and no check."""

import pytest

from hacore.admin.api.check_advice import advise_health_checks
from tests.support.finding_examples import FAILING_CHECK, WEB, Example

ADDRESS = {"command": "serve", "+ip": ["192.0.2.50/24"]}
CASES = {
    "an address": (Example(config={"config": ADDRESS}), [WEB]),
    "no address": (Example(), []),
    "a check": (Example(config={"config": ADDRESS, "health": {"tcp": "127.0.0.1:80"}}), []),
    "the check of an image": (
        Example(config={"config": ADDRESS}, answer={"health": {"": {"state": "healthy"}}}),
        [],
    ),
    "a node check": (Example(FAILING_CHECK, config={"config": ADDRESS}), []),
}


@pytest.mark.parametrize(("example", "named"), CASES.values(), ids=CASES)
def test_advice(example, named):
    assert [condition.subject for condition in advise_health_checks(example.build_view(), [WEB])] == named
