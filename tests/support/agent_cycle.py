"""Take one OCF service through stopped, start, running, stop, stopped, with the start records that a worker keeps.

    python3 -m tests.support.agent_cycle CONFIG

CONFIG is JSON. Prints one line per state. It needs only hacore, so that it runs in test machines without pytest.
"""

import json
import sys
from pathlib import Path

from hacore.core.evidence.verdicts import Context
from hacore.core.operations.service import Service
from hacore.core.protocol.job_requests import Permit
from hacore.interlock.permits import Permits
from hacore.services.local_host import open_service

HOME = Path("/run/agent-cycle")


def print_state(service: Service) -> None:
    [found] = service.observe(Context(was_started=service.is_recorded(service.parts[0])))
    print(found.state, flush=True)
    print(found.explain().text, file=sys.stderr)


def main() -> None:
    config = json.loads(sys.argv[1])
    name = config["agent"].replace(":", "-")
    service = open_service(f"ocf:{name}", config, HOME, "node1")
    service.permit = Permits().accept(Permit(service.sid, 1, may_start=True))
    [part] = service.parts
    print_state(service)
    service.start_part(part)
    try:
        print_state(service)
    finally:
        service.stop_part(part)
    service.host.started.remove(service.sid)
    print_state(service)


if __name__ == "__main__":
    main()
