"""The sites of `make sites` under hacore and its rivals, as their clients see them."""
