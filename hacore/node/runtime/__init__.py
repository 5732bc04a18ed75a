"""The processes of a real node, which connect the daemons to the drivers."""
