"""The HTTP interface. It answers GET and HEAD only.

The store is read on request, and each reading serves all clients for CACHE_S. With ``?since=VERSION``, a route sends
only what has changed: see :mod:`hacore.admin.web.deltas`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from pathlib import Path

import msgspec
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from hacore.admin.api.status_reader import ClusterMonitor
from hacore.admin.web import Access, Cached
from hacore.admin.web.cluster_reading import ClusterReading, take_reading
from hacore.admin.web.deltas import RecentAnswers
from hacore.core.errors import NotFoundError, StoreError
from hacore.node.config.machine import load_config

CACHE_S = 0.9
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cache-Control": "no-store",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


def _json_route(
    path: str, readings: Cached[ClusterReading], select: Callable[[ClusterReading, Request], object]
) -> Route:
    """Return a route that answers with what ``select`` takes from the current reading."""
    recent = RecentAnswers()

    async def respond(request: Request) -> Response:
        try:
            answer = msgspec.json.encode(await asyncio.to_thread(select, await readings.get(), request))
        except NotFoundError as problem:
            return PlainTextResponse(str(problem), HTTPStatus.NOT_FOUND)
        except StoreError as problem:
            return PlainTextResponse(str(problem), HTTPStatus.SERVICE_UNAVAILABLE)
        if "since" in request.query_params:
            answer = recent.encode_delta(answer, request.query_params["since"])
        return Response(answer, media_type="application/json")

    return Route(path, respond)


def _list_routes(directory: Path) -> list[Route | Mount]:
    node = load_config(directory).node
    readings = Cached(partial(take_reading, ClusterMonitor(directory)), CACHE_S)

    def select_status(reading: ClusterReading, _: Request) -> object:
        return {"node": node, **reading.status}

    def select_cluster(reading: ClusterReading, _: Request) -> object:
        return {"node": node, **reading.status, **reading.lines}

    def select_events(reading: ClusterReading, request: Request) -> object:
        return reading.select_events(request.query_params.get("filter", ""))

    def select_answer(reading: ClusterReading, request: Request) -> object:
        return reading.explain(request.path_params["subject"])

    return [
        _json_route("/api/status", readings, select_status),
        _json_route("/api/cluster", readings, select_cluster),
        _json_route("/api/history", readings, select_events),
        _json_route("/api/why/{subject:path}", readings, select_answer),
        Mount("/", StaticFiles(directory=Path(__file__).parent / "static", html=True)),
    ]


def create_status_app(directory: Path, access: Access) -> Starlette:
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

    return Starlette(routes=_list_routes(directory), middleware=[Middleware(BaseHTTPMiddleware, dispatch=guard)])
