"""The built-in service types. ``pyproject.toml`` registers them as plug-ins."""
