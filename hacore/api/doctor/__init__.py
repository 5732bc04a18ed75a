"""The checks of ``hacore doctor``, by subject."""
