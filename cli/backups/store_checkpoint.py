"""`kraft backup` without a URL: the cluster writes a checkpoint to its own store."""

from typing import Final

from cli.backups.checkpoint_texts import lines_text, names_text, time_text
from cli.client.http_client import HttpClient
from cli.terminal.failure import Failure
from cli.terminal.invocation import current
from cli.terminal.rendering import count, print_document, size
from kraft_log.api_types import CheckpointData
from kraft_log.core.requests.session import CALLS

CHECKPOINT_S: Final = 120.0


def write_checkpoint(client: HttpClient) -> CheckpointData:
    return client.ask(CALLS.create_checkpoint()._replace(wait_s=CHECKPOINT_S), retry=False)


def back_up_to_store(client: HttpClient) -> None:
    """Make the cluster write a checkpoint to its own store, and print it. Raises Failure if it is incomplete."""
    written = write_checkpoint(client)
    invocation = current()
    text = (
        f"Wrote checkpoint {written['number']} to remote storage: {count(len(written['stored_topics']), 'topic')} "
        f"with {size(written['size_bytes'])}, and {count(written['groups_count'], 'group')}."
    )
    facts = {key: value for key, value in written.items() if key not in {"kind", "number", "created_ms"}}
    print_document(
        invocation, {"checkpoint": written["number"], "time": time_text(written["created_ms"])} | facts, [text]
    )
    if others := written["other_topics"]:
        invocation.notice(f"It has no records of these topics, which lack remote.storage.enable: {names_text(others)}.")
    if lacks := written["lacks"]:
        raise Failure(lines_text(f"checkpoint {written['number']} is incomplete", lacks))
