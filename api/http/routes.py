"""All routes of the HTTP API. Every other listing of the API is derived from `routes`."""

from api.http.route_tables import (
    access,
    brokers,
    clusters,
    console,
    copying,
    documents,
    groups,
    instances,
    overviews,
    records,
    remote_storage,
    replication,
    schemas,
    shares,
    topics,
    transactions,
    v2,
)
from api.http.routing.route import Route


def routes() -> list[Route]:
    """Return the routes in the order of matching: those that clients call most often come first."""
    early = (records, shares, topics, clusters, brokers, replication, groups)
    tables = (*early, overviews, transactions, access, copying, remote_storage, instances, schemas, v2)
    return [route for table in (*tables, documents, console) for route in table.routes()]
