"""Declares the routes of the documents that describe the API, from which clients and console pages are made."""

from api.http.access.needs import NOTHING
from api.http.openapi import served_documents
from api.http.protocol.media import JSON
from api.http.routing.route import Route


def routes() -> list[Route]:
    return [
        Route(
            "GET",
            "/openapi.json",
            served_documents.get_document,
            needs=NOTHING,
            name=None,
            summary="Get the OpenAPI document of this API.",
            answers={200: {JSON: bytes}, 304: None},
        ),
        Route(
            "GET",
            "/console/operations.js",
            served_documents.get_operations,
            needs=NOTHING,
            name=None,
            summary="Get the console's table of operations.",
            answers={200: {"text/javascript": bytes}, 304: None},
        ),
    ]
