"""What the code of a finding can declare."""

from __future__ import annotations

from enum import StrEnum, auto


class Subject(StrEnum):
    """What the ``subject`` of a finding names."""

    CLUSTER = "cluster"
    """The subject is empty."""
    DOCUMENT = "document"
    ETCD_MEMBER = "etcd member"
    CERTIFICATE = "etcd member or file"
    NETWORK = "network"
    RULE = "rule"
    NODE = "node"
    SERVICE = "service"
    MACHINE = "this machine"
    """Only a check on the machine finds the finding. The subject is empty, or names a file, a unit or the like."""


class Severity(StrEnum):
    """What a finding means for an operator. It decides which commands show the finding."""

    OUTDATED = auto()
    """An obstacle for everything: all states are only the last known ones."""
    OBSTACLE = auto()
    """A warning that also keeps its subject waiting."""
    FAILURE = auto()
    """A warning with which no node should start, so `hacore doctor` fails."""
    WARNING = auto()
    """It may need attention, but nothing waits for it."""
    DELAY = auto()
    """No warning, but a reason for waiting: a normal step, or a detail of an obstacle."""
    ADVICE = auto()
    """It matters only for certain requests, which ask for its code or construct the finding themselves."""
