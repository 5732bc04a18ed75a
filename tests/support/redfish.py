"""The part of a BMC's Redfish service that fence_redfish uses, for the power of a test's machines."""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.support.bmc import PowerSwitch
from tests.support.etcd.stand_in import write_certificates

SYSTEMS_URI = "/redfish/v1/Systems"


@contextmanager
def serve_redfish(switches: Mapping[str, PowerSwitch], address: str, directory: Path, lag_s: float) -> Iterator[int]:
    """Serve each switch as the system of its name, and yield the port. The power drops ``lag_s`` after the command."""
    timers: list[threading.Timer] = []

    class Systems(BaseHTTPRequestHandler):
        def find_switch(self) -> PowerSwitch:
            return switches[self.path.removeprefix(SYSTEMS_URI).split("/")[1]]

        def do_GET(self) -> None:
            state = "On" if self.find_switch().is_on() else "Off"
            actions = {"#ComputerSystem.Reset": {"target": f"{self.path}/Actions/ComputerSystem.Reset"}}
            self.send_response(HTTPStatus.OK)
            self.end_headers()
            self.wfile.write(json.dumps({"PowerState": state, "Actions": actions}).encode())

        def do_POST(self) -> None:
            if json.loads(self.rfile.read(int(self.headers["Content-Length"]))) != {"ResetType": "ForceOff"}:
                self.send_error(HTTPStatus.NOT_IMPLEMENTED)  # the tests switch their machines on themselves
                return
            self.find_switch().commands.append("off")
            timers.append(timer := threading.Timer(lag_s, self.find_switch().turn_off))
            timer.start()
            self.send_response(HTTPStatus.NO_CONTENT)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Keep the output of a test free of requests."""

    write_certificates(directory, address=address)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(directory / "member.pem", directory / "member.key")
    with ThreadingHTTPServer((address, 0), Systems) as server:
        # A client that loses its power during the handshake must not block the others.
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            for timer in timers:
                timer.cancel()
