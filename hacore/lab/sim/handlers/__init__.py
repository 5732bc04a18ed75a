"""The simulated devices and networks that answer the requests of daemons."""
