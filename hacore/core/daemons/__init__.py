"""The daemons: rounds as generators of requests. All input and output is left to the host that answers them."""
