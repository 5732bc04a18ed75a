"""What a service has besides its processes: containers, mounts, addresses, pending writes and other starters."""
