"""The checks of the protocol. Each returns a :class:`model_check.report.outcome.Check`."""
