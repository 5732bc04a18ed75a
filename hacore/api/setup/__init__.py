"""Sets up an empty machine: as the first node of a cluster, as a further node, or as a witness."""
