"""What both HTTP APIs have in common: access control, error responses, ``/token`` and ``/health``."""

from collections.abc import Sequence

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from node.config.settings import APIConfig
from node.http.credentials import issue_token
from node.http.errors import EXPECTED_ERRORS, ErrorResponse, Failure
from node.http.middleware import middleware_for
from node.http.paths import CleanPaths
from node.http.roles import REST_ROLES, RouteRoles, guard


def build_application(
    routes: Sequence[Route],
    config: APIConfig,
    error_response: ErrorResponse = Failure.response,
    *,
    roles: RouteRoles = REST_ROLES,
) -> Starlette:
    """Return an ASGI application with ``routes``, which answers failures with ``error_response``."""
    common = (
        Route("/token", issue_token, methods=["POST"]),
        Route("/health", _health, methods=["GET"]),
    )

    async def answer_error(_: Request, error: Exception) -> Response:
        return error_response(Failure.of(error))

    app = Starlette(
        routes=[guard(route, roles) for route in (*routes, *common)],
        middleware=[Middleware(CleanPaths), *middleware_for(config, error_response)],
        exception_handlers=dict.fromkeys((*EXPECTED_ERRORS, HTTPException), answer_error),
    )
    app.router.redirect_slashes = False  # These redirects would name the host of the request.
    return app


async def _health(_: Request) -> Response:
    return Response(status_code=204, media_type="application/json")
