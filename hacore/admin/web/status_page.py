"""The HTTP interface. It answers GET and HEAD only, and passes on no documents or trace lines as they are.

The status, the history, the trace index and the explanations have one thread each, so that none of them delays the
others. Store and traces are read on request, and at most once per CACHE_S for all clients together.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from http import HTTPStatus
from pathlib import Path

import msgspec
import uvicorn
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from hacore.admin.api.events.explanations import Explanation, explain_event, explain_present, explain_stored_present
from hacore.admin.api.events.index import RecentEvent, TraceIndex, TraceSummary, list_recorded_events
from hacore.admin.api.node_queries import ask_peers, get_outage_warning
from hacore.admin.api.status_reader import ClusterMonitor
from hacore.admin.api.store_access import has_cluster
from hacore.admin.api.timing import TimingReport
from hacore.admin.api.traces import find_traces
from hacore.admin.explain.failures import ASSUMPTIONS
from hacore.admin.explain.wording import format_time
from hacore.admin.web import Access, Cached
from hacore.admin.web.playback import load_diagrams, play_failover
from hacore.core.errors import HacoreError, NotFoundError, StoreError
from hacore.node.config.machine import ConfigError, load_config
from hacore.node.history.cluster_history import ClusterHistory
from hacore.node.trace.reader import TraceError
from model_check.report.playback import Playback

CACHE_S = 0.9
HISTORY_WAIT_S = 2.0
"""How long events wait for the store. After that, they contain the history as it was last read."""
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cache-Control": "no-store",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}

MAX_CONNECTIONS = 200


class PageData:
    """The data of the page. Each public method answers one route, and gets the parameters in its path."""

    def __init__(self, monitor: ClusterMonitor, places: Sequence[Path], examples: Sequence[Playback]) -> None:
        node = load_config(monitor.directory).node
        self._status = Cached(lambda: {"node": node, **_read_status(monitor)}, CACHE_S)
        self._traces = Cached(TraceIndex(places or [find_traces(monitor.directory)]).refresh, CACHE_S)
        self._history = Cached(partial(self._read_history, ClusterMonitor(monitor.directory)), CACHE_S)
        self._recorded: tuple[ClusterHistory, list[RecentEvent]] = ClusterHistory(), []
        self._examples, self._explainer = examples, ThreadPoolExecutor(1)
        self._explainer_monitor = None if places else ClusterMonitor(monitor.directory)

    async def status(self) -> object:
        return await self._status.get()

    async def traces(self) -> object:
        return _format_traces(await self._summarise())

    async def why(self, event: str) -> object:
        return await self._explain(
            lambda summary: _format_explanation(explain_event(summary, summary.find_event(event)))
        )

    async def waiting(self, sid: str) -> object:
        def explain(summary: TraceSummary) -> object:
            if self._explainer_monitor:
                with suppress(StoreError, ConfigError):
                    return _format_explanation(explain_stored_present(summary, self._explainer_monitor, sid))
            return _format_explanation(explain_present(summary, sid)) | {"date": format_time(summary.end_s)}

        return await self._explain(explain)

    async def failover(self, event: str) -> object:
        return await self._explain(lambda summary: play_failover(summary, summary.find_event(event)))

    async def counterexamples(self) -> object:
        return self._examples

    async def diagram(self, name: str) -> object:
        if name in load_diagrams().drawings:
            return {"svg": load_diagrams().annotate(name)}
        raise HTTPException(HTTPStatus.NOT_FOUND, "this diagram is not installed; install hacore again with pip")

    async def _explain(self, explain: Callable[[TraceSummary], object]) -> object:
        return await asyncio.wrap_future(self._explainer.submit(explain, await self._summarise()))

    async def _summarise(self) -> TraceSummary:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._history.get(), HISTORY_WAIT_S)
        return (await self._traces.get()).with_history(*self._recorded)

    def _read_history(self, monitor: ClusterMonitor) -> None:
        with suppress(StoreError, ConfigError):  # the status reports these
            if (history := monitor.history()) != self._recorded[0]:
                self._recorded = history, list_recorded_events(history)


def _read_status(monitor: ClusterMonitor) -> dict[str, object]:
    """Return ``report`` and ``timing``; or the ``problem``, with the answers of the ``peers``."""
    try:
        try:
            status, timing = monitor.status(), monitor.timing()
            return {"report": status.to_json(), "timing": timing and timing.to_json()}
        except StoreError as problem:
            if not has_cluster(monitor.directory):
                return {"problem": str(problem), "has_no_cluster": True, "timing": TimingReport.of({}).to_json()}
            peers = ask_peers(monitor.directory)
            advice = get_outage_warning(monitor.directory) if peers else ""
            return {"problem": str(problem), "peers": peers, "advice": advice}
    except ConfigError as problem:
        return {"problem": str(problem)}


def _format_traces(summary: TraceSummary) -> dict[str, object]:
    events = [
        {"name": event.name, "about": event.about, "node": event.node, "daemon": event.daemon, "text": event.text}
        | {"user": event.entry.user if event.entry else ""}
        | {"id": event.id, "at_s": summary.event_date_s(event), "meaning": event.meaning, "severity": event.severity}
        for event in summary.events
    ]
    machines = [asdict(machine) | {"is_current": summary.is_current(seen_s)} for machine, seen_s in summary.machines]
    return {"nodes": sorted(summary.boots), "events": events, "machines": machines}


def _format_explanation(explanation: Explanation) -> dict[str, object]:
    question, answer = explanation
    first = ASSUMPTIONS[answer.first.kind] if answer.first else None
    return asdict(answer) | {"command": f"hacore {question}".strip(), "first": first}


def _json_route(path: str, answer: Callable[..., Awaitable[object]]) -> Route:
    async def respond(request: Request) -> Response:
        try:
            return Response(msgspec.json.encode(await answer(**request.path_params)), media_type="application/json")
        except (NotFoundError, TraceError) as problem:
            return PlainTextResponse(str(problem), HTTPStatus.NOT_FOUND)
        except OSError as problem:
            return PlainTextResponse(f"{problem.filename}: {problem.strerror}", HTTPStatus.SERVICE_UNAVAILABLE)

    return Route(path, respond)


def _create_app(data: PageData, access: Access) -> Starlette:
    """Return the ASGI application."""

    async def guard(request: Request, respond: RequestResponseEndpoint) -> Response:
        assert request.client
        if refusal := access.find_refusal(request.client.host, request.scope["path"], request.headers):
            status, reason = refusal
            challenge = {"WWW-Authenticate": 'Basic realm="hacore", charset="UTF-8"'}
            return PlainTextResponse(reason, status, HEADERS | (challenge if status == HTTPStatus.UNAUTHORIZED else {}))
        response = await respond(request)
        response.headers.update(HEADERS)
        return response

    routes = [
        _json_route("/api/status", data.status),
        _json_route("/api/traces", data.traces),
        _json_route("/api/why/{event}", data.why),
        _json_route("/api/waiting/{sid:path}", data.waiting),
        _json_route("/api/failover/{event}", data.failover),
        _json_route("/api/counterexamples", data.counterexamples),
        _json_route("/api/diagram/{name}", data.diagram),
        Mount("/", StaticFiles(directory=Path(__file__).parent / "static", html=True)),
    ]
    return Starlette(routes=routes, middleware=[Middleware(BaseHTTPMiddleware, dispatch=guard)])


def create_server(data: PageData, access: Access, cert: Path | None, key: Path | None) -> uvicorn.Server:
    """Return the server, with TLS if there is a certificate. Raises HacoreError if the certificate cannot be used."""
    settings = uvicorn.Config(
        _create_app(data, access),
        ssl_certfile=cert,
        ssl_keyfile=key,
        proxy_headers=False,  # --proxy is compared with the address of the connection
        limit_concurrency=MAX_CONNECTIONS,
        timeout_graceful_shutdown=1,
        ws="none",
        log_level="warning",
    )
    try:
        settings.load()
    except OSError as problem:
        raise HacoreError(f"cannot use {cert} for TLS: {problem}; check --cert and --key") from None
    return uvicorn.Server(settings)
