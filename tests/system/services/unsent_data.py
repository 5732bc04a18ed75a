"""TCP connections whose peer is cut off, so that their data stays in the kernel."""

import socket

from tests.support.own_namespaces import run_shell

SERVER, CLIENT, PORT = "192.0.2.1", "192.0.2.2", 7000


def connect_and_cut() -> tuple[socket.socket, socket.socket, socket.socket]:
    """Return a listener and both ends of a connection to it, on a network that drops all packets until REPAIR."""
    run_shell(f"ip address add {CLIENT} dev lo; ip route add local {SERVER} dev lo src {CLIENT}")
    listener = socket.create_server(("", PORT))
    client = socket.create_connection((SERVER, PORT))
    server, _ = listener.accept()
    run_shell("nft 'add table inet cut; add chain inet cut in { type filter hook input priority 0; policy drop; }'")
    return listener, client, server


def close_with_unsent_data() -> socket.socket:
    """Return the server's end of a connection whose client has ended."""
    _, client, server = connect_and_cut()
    with client:
        client.send(b"write")
    return server
