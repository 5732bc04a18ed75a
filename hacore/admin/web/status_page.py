"""The HTTP interface. It answers GET and HEAD only, and passes on no documents as they are.

The status, the history and the explanations have one thread each, so that none of them delays the others. The store is
read on request, and each result serves all clients for CACHE_S.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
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

from hacore.admin.api.history import HistoryEntry, report_history
from hacore.admin.api.status_reader import ClusterMonitor, StatusReader
from hacore.admin.api.store_access import has_cluster
from hacore.admin.api.store_outage import diagnose_outage
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.why import Answer, explain
from hacore.admin.web import Access, Cached
from hacore.core.errors import NotFoundError, StoreError
from hacore.core.findings.phrases import join_texts
from hacore.node.config.machine import ConfigError, load_config
from hacore.node.history.cluster_history import ClusterHistory
from hacore.node.history.history_store import read_history

CACHE_S = 0.9
MAX_ENTRIES = 500
"""How many of the latest entries of the history the page lists."""
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cache-Control": "no-store",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


def _read_entries(reader: StatusReader) -> list[HistoryEntry]:
    """Return the latest entries of the history, the newest first."""
    return report_history(read_history(reader.store), "", 0.0, MAX_ENTRIES).entries[::-1]


def _read_evidence(reader: StatusReader) -> tuple[ClusterView, ClusterHistory]:
    return reader.read_view(), read_history(reader.store)


def _read_status(monitor: ClusterMonitor) -> dict[str, object]:
    """Return the ``report``; or the ``problem``, with the answers of the ``peers``."""
    try:
        try:
            return {"report": monitor.read(StatusReader.read).to_json()}
        except StoreError as problem:
            if not has_cluster(monitor.directory):
                return {"problem": str(problem), "has_no_cluster": True}
            outage = diagnose_outage(monitor.directory)
            advice = join_texts("; ", outage.problem.outlook, outage.problem.remedy) if outage.peers else ""
            return {"problem": str(problem), "peers": outage.peers, "advice": advice, "problems": [outage.problem]}
    except ConfigError as problem:
        return {"problem": str(problem)}


def _json_route(path: str, answer: Callable[..., Awaitable[object]]) -> Route:
    """Return a route whose ``answer`` gets the parameters in its path."""

    async def respond(request: Request) -> Response:
        try:
            return Response(msgspec.json.encode(await answer(**request.path_params)), media_type="application/json")
        except NotFoundError as problem:
            return PlainTextResponse(str(problem), HTTPStatus.NOT_FOUND)
        except (StoreError, ConfigError) as problem:
            return PlainTextResponse(str(problem), HTTPStatus.SERVICE_UNAVAILABLE)

    return Route(path, respond)


def _list_routes(directory: Path) -> list[Route | Mount]:
    node = load_config(directory).node
    for_status, for_history, for_answers = (ClusterMonitor(directory) for _ in range(3))
    evidence = Cached(partial(for_answers.read, _read_evidence), CACHE_S)

    async def answer_why(sid: str) -> Answer:
        return await asyncio.to_thread(explain, *await evidence.get(), sid)

    return [
        _json_route("/api/status", Cached(lambda: {"node": node, **_read_status(for_status)}, CACHE_S).get),
        _json_route("/api/history", Cached(partial(for_history.read, _read_entries), CACHE_S).get),
        _json_route("/api/why/{sid:path}", answer_why),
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
