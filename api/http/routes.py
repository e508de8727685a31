"""All routes of the HTTP API. Every other listing of the API is derived from the function `routes`.

A node imports the code of its routes in `STAGES`. It begins with the first stage, and loads the next stage when a
request matches none of the routes that it has. So a node whose clients use Kafka's protocol never loads most of this
API.

Invariant: no route of one stage matches a request that is meant for a route of a later stage.
"""

from typing import Final

from api.http.route_tables import brokers, clusters, replication, topics
from api.http.routing.route import Route


def _state_routes() -> list[Route]:
    """Return the routes that probes, scrapes and `kraft status` use."""
    return [route for table in (topics, clusters, brokers, replication) for route in table.routes()]


def _state_and_record_routes() -> list[Route]:
    from api.http.route_tables import records  # noqa: PLC0415 - see the module's docstring

    return [*records.routes(), *_state_routes()]


def routes() -> list[Route]:
    """Return all routes in the order in which they are matched. The routes that clients call most often come first."""
    from api.http.route_tables import (  # noqa: PLC0415 - see the module's docstring
        access,
        console,
        copying,
        documents,
        groups,
        instances,
        overviews,
        records,
        remote_storage,
        schedules,
        schemas,
        shares,
        transactions,
        v2,
    )

    early = (records, shares, topics, clusters, brokers, replication, groups)
    tables = (*early, overviews, transactions, access, copying, remote_storage, instances, schedules, schemas, v2)
    return [route for table in (*tables, documents, console) for route in table.routes()]


STAGES: Final = (_state_routes, _state_and_record_routes, routes)
"""The functions that load the routes step by step. Each returns the routes of the previous function and more."""
