"""The commands `hacore local`, `sim`, `trace` and `protocol`."""
