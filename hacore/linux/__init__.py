"""Interfaces of Linux and systemd: processes, sockets, files and the clock."""
