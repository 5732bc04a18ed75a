"""Power fencing with fence agents."""
