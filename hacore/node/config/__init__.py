"""A machine's configuration: its directory, hacore.toml, and certificates."""
