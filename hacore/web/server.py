"""The HTTP interface. It answers GET and HEAD only, and passes on no documents or trace lines as they are.

The store, the trace index and the explanations have one thread each, so that none of them delays the others. Store and
traces are read on request, and at most once per CACHE_S for all clients together.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from pathlib import Path
from typing import Any, Generic, TypeVar

import msgspec
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from hacore.linux.clock import now_s
from hacore.trace.explain.decisions import NotInTraceError
from hacore.trace.reader import TraceError
from hacore.web.access import Access
from hacore.web.explanations import explain_event, explain_present
from hacore.web.playback import Playback, play_failover
from hacore.web.state_machines import report_diagram
from hacore.web.trace_index import Event, TraceIndex, TraceSummary

CACHE_S = 0.9
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cache-Control": "no-store",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}

A = TypeVar("A")


class _Cached(Generic[A]):
    """Calls a blocking function in a thread of its own, and keeps the result for CACHE_S."""

    def __init__(self, read: Callable[[], A]) -> None:
        self._read, self._thread, self._expires_s = read, ThreadPoolExecutor(1), 0.0
        self._value: A

    async def get(self) -> A:
        return await asyncio.wrap_future(self._thread.submit(self._current))

    def _current(self) -> A:
        if now_s() >= self._expires_s:
            self._value = self._read()
            self._expires_s = now_s() + CACHE_S
        return self._value


class Api:
    """The data of the page. Each public method answers one route, and gets the parameters in its path."""

    def __init__(self, read_status: Callable[[], Any], places: Sequence[Path], examples: Sequence[Playback]) -> None:
        self._status, self._traces = _Cached(read_status), _Cached(TraceIndex(places).refresh)
        self._examples, self._explainer = examples, ThreadPoolExecutor(1)

    async def status(self) -> object:
        return await self._status.get()

    async def traces(self) -> object:
        return (await self._traces.get()).report()

    async def why(self, event: str) -> object:
        return await self._explain(lambda summary: explain_event(summary, _find_event(summary, event)))

    async def waiting(self, sid: str) -> object:
        return await self._explain(lambda summary: explain_present(summary, sid))

    async def failover(self, event: str) -> object:
        return await self._explain(lambda summary: play_failover(summary, _find_event(summary, event)))

    async def counterexamples(self) -> object:
        return self._examples

    async def diagram(self, name: str) -> object:
        if diagram := report_diagram(name):
            return diagram
        raise HTTPException(HTTPStatus.NOT_FOUND, "this diagram is not installed; install hacore again with pip")

    async def _explain(self, explain: Callable[[TraceSummary], object]) -> object:
        return await asyncio.wrap_future(self._explainer.submit(explain, await self._traces.get()))


def _find_event(summary: TraceSummary, event_id: str) -> Event:
    for event in summary.events:
        if event.id == event_id:
            return event
    raise NotInTraceError("this event is no longer among the recent ones; see `journalctl -u hacore`")


def _json_route(path: str, answer: Callable[..., Awaitable[object]]) -> Route:
    async def respond(request: Request) -> Response:
        try:
            return Response(msgspec.json.encode(await answer(**request.path_params)), media_type="application/json")
        except (NotInTraceError, TraceError) as problem:
            return PlainTextResponse(str(problem), HTTPStatus.NOT_FOUND)
        except OSError as problem:
            return PlainTextResponse(f"{problem.filename}: {problem.strerror}", HTTPStatus.SERVICE_UNAVAILABLE)

    return Route(path, respond)


def create_app(api: Api, access: Access) -> Starlette:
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
        _json_route("/api/status", api.status),
        _json_route("/api/traces", api.traces),
        _json_route("/api/why/{event}", api.why),
        _json_route("/api/waiting/{sid:path}", api.waiting),
        _json_route("/api/failover/{event}", api.failover),
        _json_route("/api/counterexamples", api.counterexamples),
        _json_route("/api/diagram/{name}", api.diagram),
        Mount("/", StaticFiles(directory=Path(__file__).parent / "static", html=True)),
    ]
    return Starlette(routes=routes, middleware=[Middleware(BaseHTTPMiddleware, dispatch=guard)])
