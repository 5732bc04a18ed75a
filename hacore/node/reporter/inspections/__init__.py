"""What the reporter examines. It runs each inspection that a module of this package defines."""
