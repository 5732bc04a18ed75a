"""How drivers run commands and services, and end their processes."""
