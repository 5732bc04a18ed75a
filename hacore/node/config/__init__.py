"""A machine's configuration: its directory, and hacore.toml."""
