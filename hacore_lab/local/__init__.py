"""An emulated cluster on one machine, for trials and tests. Real nodes do not use it."""
