"""Where services run: node selection, load and rebalancing."""
