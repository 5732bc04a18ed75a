"""The documents in the store: their types, validation and redaction. No clock, no I/O."""
