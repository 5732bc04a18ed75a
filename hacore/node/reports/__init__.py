"""What the daemons report and log, and what they share with the reporter. No safety property depends on it."""
