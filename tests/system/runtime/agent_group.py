"""A group of OCF services with a test agent, and a node that manages it."""

from typing import Any

import pytest

from hacore.core.operations.driver import Config
from tests.system.runtime.worker_node import WorkerNode

SID, NAMES, SECRET = "group:shop", ("ip", "disk", "db"), "5ecret"
AGENT = """
name=$OCF_RESOURCE_INSTANCE
case $1 in start|stop) echo $1 $name >> calls;; esac
while [ -e hang-$1-$name ]; do sleep 0.05; done
[ -e $1-$name ] && exit $(cat $1-$name)
case $1 in
monitor) echo $OCF_CHECK_LEVEL > level; [ -e up-$name ] || exit 7;;
start) : > up-$name;;
stop) rm -f up-$name;;
esac
"""
"""An action exits with the code in the file ACTION-NAME if that exists, and waits while hang-ACTION-NAME does."""


def make_group(*names: str, **settings: Any) -> Config:
    member = {"agent": "test:it", "parameters": {"colour": SECRET}, **settings}
    return {"members": [f"ocf:{name}" for name in names], **dict.fromkeys(names, member)}


CONFIG = make_group(*NAMES)


@pytest.fixture
def node(node: WorkerNode) -> WorkerNode:
    return node.manage(SID, CONFIG, AGENT)
