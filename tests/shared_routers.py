"""Lets the nodes in a test's process share their HTTP routers.

A router depends only on its routes, and tests start many hundreds of nodes with the same ones. Building it again for
each node would be the largest part of a node's start.
"""

import inspect
from contextlib import AbstractContextManager
from unittest.mock import patch

from api.http.routing import dispatch
from api.http.routing.route import ROUTES, new_router

_routers = {}


def _key_of(route):
    """Each node has `Route` objects of its own, and its own wrappers around some handlers."""
    return route.method, route.path, inspect.unwrap(route.handler)


def _shared_router(app, routes):
    routes_by_key = {_key_of(route): route for route in routes}
    all_keys = tuple(routes_by_key)
    if all_keys not in _routers:
        router = new_router(app, routes)
        _routers[all_keys] = router, {served: _key_of(route) for served, route in app[ROUTES].items()}
    router, keys_by_served = _routers[all_keys]
    app[ROUTES].clear()
    app[ROUTES].update({served: routes_by_key[key] for served, key in keys_by_served.items()})
    return router


def installed() -> AbstractContextManager[object]:
    """Return a context manager within which nodes share their routers."""
    return patch.object(dispatch, "new_router", _shared_router)
