"""Everything that serves operators: API, command line, conditions, status page and import. No node loads it."""
