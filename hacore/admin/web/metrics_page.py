"""What ``hacore cluster metrics --listen`` serves. However many clients ask, one thread reads the store per CACHE_S."""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus

from prometheus_client import generate_latest
from prometheus_client.registry import Collector
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from hacore.admin.web import Cached

CACHE_S = 5.0


def create_metrics_app(collector: Collector, report: Callable[[str], None]) -> Starlette:
    """Return the ASGI application with ``/metrics``. ``report`` gets the reason if the metrics cannot be read."""

    def read() -> Response:
        try:
            return Response(generate_latest(collector), media_type="text/plain; version=0.0.4")
        except Exception as problem:  # such as an invalid hacore.toml, which the operator may be editing
            report(str(problem))
            return PlainTextResponse("cannot read the metrics; see the log\n", HTTPStatus.INTERNAL_SERVER_ERROR)

    cached = Cached(read, CACHE_S)

    async def respond(_: Request) -> Response:
        return await cached.get()

    return Starlette(routes=[Route("/metrics", respond)])
