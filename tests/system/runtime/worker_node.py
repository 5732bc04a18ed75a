"""The workers of one real node, without its daemons."""

from pathlib import Path
from typing import Any

from hacore.core.operations.driver import Config
from hacore.core.protocol.job_requests import (
    CollectOutcomes,
    FindResetReasons,
    Job,
    KillServices,
    Outcome,
    ServiceNews,
)
from hacore.core.protocol.round_requests import EmitEvent
from hacore.linux.clock import now_s
from hacore.node.runtime.service_killer import ServiceKiller
from hacore.node.runtime.workers import Workers
from hacore.node.trace.recorder import Trace
from tests.support.permits import make_spawn
from tests.support.waiting import wait_until

SLEEP: Config = {"command": "sleep 1000"}
DECLARED = Job("kill", "proc:it", "request_stop", SLEEP, is_safe_to_kill=True)


def install_agent(root: Path, name: str, script: str) -> None:
    """Write the OCF agent ``test:NAME``. Its shell script runs in ``root``, which must be OCF_ROOT."""
    agent = root / "resource.d/test" / name
    agent.parent.mkdir(parents=True, exist_ok=True)
    agent.write_text(f'#!/bin/sh\ncd "$OCF_ROOT"\n{script}\n')
    agent.chmod(0o755)


class WorkerNode:
    """Runs jobs, by default those of the service ``sid``. Agents log to the file ``calls``, and keep files up-NAME."""

    def __init__(self, home: Path) -> None:
        self.home, self.sid, self.config = home, DECLARED.sid, SLEEP
        self.events: list[EmitEvent] = []
        self.trace = Trace(home / "trace", "node1", "lrm")
        self.restart_lrm()

    def restart_lrm(self) -> None:
        self.workers = Workers("node1", self.home, self.trace, self.events.append)
        self.killer = ServiceKiller(self.workers)

    def manage(self, sid: str, config: Config, agent: str) -> "WorkerNode":
        """Set the default service, and the script of the agent ``test:it``."""
        self.sid, self.config = sid, config
        install_agent(self.home, "it", agent)
        return self

    def spawn(self, state: str, config: Config | None = None, sid: str = "", **more: Any) -> None:
        self.workers.spawn(
            make_spawn(Job("1", sid or self.sid, state, self.config if config is None else config, **more))
        )

    def run(self, state: str, config: Config | None = None, sid: str = "", **more: Any) -> Outcome:
        self.write("calls")
        self.spawn(state, config, sid, **more)
        return self.await_outcome()

    def run_and_list_calls(self, *job: Any, **more: Any) -> tuple[str, str]:
        """Return the code of the job, and the calls of the agent."""
        return self.run(*job, **more).code, self.calls()

    def run_and_list_running(self, *job: Any, **more: Any) -> tuple[str, set[str]]:
        """Return the code of the job, and what runs after it."""
        return self.run(*job, **more).code, self.running()

    def await_outcome(self) -> Outcome:
        """Return the outcome of the next job that ends, and drop the notices."""
        wait_until(lambda: any(isinstance(news, Outcome) for news in self.workers.peek_outcomes()))
        (self.outcome,) = (news for news in self.collect() if isinstance(news, Outcome))
        return self.outcome

    def await_workers(self) -> None:
        wait_until(lambda: not self.workers.list_jobs())

    def collect(self) -> tuple[ServiceNews, ...]:
        return self.workers.collect_outcomes(CollectOutcomes())

    def kill_all(self, *jobs: Job, within_s: float = 60.0) -> bool:
        return self.killer.kill(KillServices(jobs, now_s() + within_s))

    def kill(self, config: Config | None = None, within_s: float = 60.0) -> bool:
        return self.kill_all(Job("kill", self.sid, "request_stop", config or self.config), within_s=within_s)

    def find_reasons(self, *jobs: Job) -> tuple[str, ...]:
        return self.killer.find_reset_reasons(FindResetReasons(jobs, now_s() + 60))

    def find_only_reason(self, job: Job) -> str:
        (reason,) = self.find_reasons(job)
        return reason

    def write(self, file: str, text: object = "") -> None:
        (self.home / file).write_text(str(text))

    def read(self, file: str) -> str:
        return (self.home / file).read_text()

    def remove(self, file: str) -> None:
        (self.home / file).unlink()

    def set_running(self, *names: str) -> None:
        for name in self.running():
            self.remove(f"up-{name}")
        for name in names:
            self.write(f"up-{name}")

    def running(self) -> set[str]:
        return {path.name.removeprefix("up-") for path in self.home.glob("up-*")}

    def calls(self) -> str:
        return ", ".join(self.read("calls").splitlines())
