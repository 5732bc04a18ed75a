"""The default of optional callbacks."""


def do_nothing(*_: object) -> None:
    """Ignore the call and its arguments."""
