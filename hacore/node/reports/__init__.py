"""What a node reports and records for operators and for placement. No safety property depends on it."""
