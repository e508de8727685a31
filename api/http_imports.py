"""Imports the HTTP API, which takes as long as all other modules of a node.

aiohttp creates two TLS contexts when it is imported, and reads for each the certificates of all authorities that the
system knows. No node uses them: its clients of other nodes and of a schema registry have contexts of their own.
"""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager


def import_http_api() -> None:
    """Import `api.http.app` and `api.http.listener`."""
    with _no_authorities():
        import api.http.app  # noqa: PLC0415 - the purpose of this function
        import api.http.listener  # noqa: F401, PLC0415 - as above


@contextmanager
def _no_authorities() -> Iterator[None]:
    """Within the block, TLS contexts do not trust the system's authorities."""

    def trust_none(self: ssl.SSLContext) -> None:
        pass

    ssl.SSLContext.set_default_verify_paths = trust_none  # type: ignore[method-assign]  # hides the inherited one
    try:
        yield
    finally:
        del ssl.SSLContext.set_default_verify_paths
