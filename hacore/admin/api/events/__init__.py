"""Recent events, their explanations, and the states of the daemons, from the cluster's history and the traces."""
