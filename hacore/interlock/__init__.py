"""The locks, the lease, the kill and the multiplexer of a node. Like the core, they do no input or output."""
