"""Recent events, their explanations, and the states of the daemons, from the traces."""
