"""Declares the routes that serve the files of the web console."""

from typing import Final

from api.http.access.needs import NOTHING
from api.http.console import console_files
from api.http.protocol.answers import Error
from api.http.protocol.media import JSON
from api.http.routing.route import Route

_FILES: Final = {media_type.partition(";")[0]: bytes for media_type in console_files.MEDIA_TYPES.values()}


def routes() -> list[Route]:
    return [
        Route(
            "GET",
            "/console",
            console_files.get_page,
            needs=NOTHING,
            name=None,
            summary="Open the console in a browser.",
            answers={200: {"text/html": bytes}, 304: None},
        ),
        Route(
            "GET",
            "/docs",
            console_files.get_api_page,
            needs=NOTHING,
            name=None,
            summary="Read about this API in a browser.",
            answers={302: None},
            answer_headers={"Location": "The page in the console."},
        ),
        Route(
            "GET",
            "/console/{path:.+}",
            console_files.get_file,
            needs=NOTHING,
            name=None,
            summary="Get a file or a page of the console.",
            answers={200: _FILES, 304: None, 404: {"text/html": bytes, JSON: Error}},
        ),
    ]
