"""Sets up and examines a machine, its etcd and its devices for the commands. No daemon needs any of this."""
