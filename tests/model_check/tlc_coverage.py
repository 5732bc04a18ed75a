"""Let TLC count how often it takes each action."""

from model_check.tla.tlc import ACTION_PATTERN, MESSAGE_PATTERN, TlcResult

COUNT_ACTIONS = "\n\\* Options: -coverage 1\n"
"""Append this to a configuration."""
ACTION_TAKEN = "2772"
"""The code of TLC's message with a count."""


def count_actions(result: TlcResult) -> dict[str, int]:
    """Return the counts by action."""
    bodies = (body for code, _, body in MESSAGE_PATTERN.findall(result.text) if code == ACTION_TAKEN)
    return {named[1]: int(body.rpartition(":")[2]) for body in bodies if (named := ACTION_PATTERN.match(body))}
