"""Makes a refused `kraft produce` name the right to write, and not a right that one of its first requests needs."""

import contextlib
from collections.abc import Iterator

from cli.client.http_client import HttpClient, RequestFailure
from kraft_log.core.session import empty_write, lacks_right


@contextlib.contextmanager
def naming_write_right(client: HttpClient, topic: str) -> Iterator[None]:
    """If the block is refused for lack of a right, raise the refusal of a write to the topic in its place."""
    try:
        yield
    except RequestFailure as failure:
        has_login = client.server.access.login is not None
        if lacks_right(failure.status, has_login=has_login):
            try:
                client.request(empty_write(topic), retry=False)
            except RequestFailure as refusal:
                if refusal.status == failure.status:
                    raise refusal from None
        raise
