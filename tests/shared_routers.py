"""Lets the nodes in a test's process share their HTTP routers.

A router depends only on its routes, and tests start many hundreds of nodes with the same ones. Building it again for
each node would be the largest part of a node's start.
"""

from contextlib import AbstractContextManager
from unittest.mock import patch

from api.http.routing import dispatch
from api.http.routing.route import ROUTES, new_router

_routers = {}


def _shared_router(app, routes):
    handlers = tuple(route.handler for route in routes)
    if handlers not in _routers:
        _routers[handlers] = new_router(app, routes), dict(app[ROUTES])
    router, known = _routers[handlers]
    app[ROUTES].clear()
    app[ROUTES].update(known)
    return router


def installed() -> AbstractContextManager[object]:
    """Return a context manager within which nodes share their routers."""
    return patch.object(dispatch, "new_router", _shared_router)
