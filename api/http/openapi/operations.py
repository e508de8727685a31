"""The console's table of operations, an ES module: the method and the path of each, by its name in the document."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Iterable

    from api.http.routing.route import Route


def operations(routes: Iterable[Route]) -> str:
    """Return the text of the module. Its paths mean this cluster; those below `/v3/clusters/-/` are relative."""
    table = {
        route.name: (route.method, route.path.replace("{cluster_id}", "-").removeprefix("/v3/clusters/-/"))
        for route in routes
        if route.name
    }
    return f"export const OPERATIONS = {msgspec.json.encode(table).decode()};\n"
