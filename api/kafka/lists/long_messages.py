"""Decodes and encodes messages with long lists in steps. Nearly all messages are short, and do not come here.

A request is long if it has more entries than its API decodes at once (`list_rule.py`). It is refused if it has more
than `ENTRIES_MAX`. Each item of each list counts as an entry, and so does every 256 bytes of a string.
"""

from functools import partial
from typing import Final

from api.kafka.context import Caller
from api.kafka.lists.list_rule import Answer, Handler, ListRule
from broker.access.quota_usage import quota_client
from broker.steps import Pace
from wire.answer_errors import error_codes
from wire.codec import TooManyEntriesError
from wire.codec_steps import decode_request_in_steps, encode_in_steps
from wire.connection import DecodeError, RequestFrame, RequestHeader, frame_answer
from wire.entry_counts import has_more_entries
from wire.schema import Buffer, Message

ENTRIES_MAX: Final = 50_000
"""The most entries in any request. It is enough to move 10,000 topics that each have a partition of three replicas."""
ENCODED_AT_ONCE: Final = 2_000


async def answer_long_request(caller: Caller, handle: Handler, rule: ListRule, frame: RequestFrame) -> Message | None:
    """Decode a long request in steps, and return the answer that the API's list rule gives.

    Raise DecodeError, which closes the connection, if the request is refused and no answer can report that.
    """
    header = frame.header
    pace = Pace()
    try:
        request = await pace.finish(
            decode_request_in_steps(frame.api.request, frame.body, header.api_version, ENTRIES_MAX)
        )
    except TooManyEntriesError:
        raise DecodeError(
            f"{frame.api.name} has more than {ENTRIES_MAX} entries in its lists: let the client send fewer at once"
        ) from None
    await pace.pause_if_due()
    if caller.throttle.limits_of(caller.identity, header.client_id).limits_time:
        handle = partial(_measured, handle)
    return await rule.answer(handle, caller, header, request)


def _measured(handle: Handler, caller: Caller, header: RequestHeader, request: Message) -> Answer:
    """Handle a request or a part of it, and charge the time that this takes to the client's request quota."""
    client = quota_client(caller.identity, header.client_id)
    return caller.throttle.measure(client, partial(handle, caller, header, request))


def is_long_answer(answer: Message) -> bool:
    return has_more_entries(answer, ENCODED_AT_ONCE)


async def encode_long_answer(caller: Caller, header: RequestHeader, answer: Message) -> list[Buffer]:
    """Encode a long answer in steps and return the buffers to send. Its error codes are counted in the metrics."""
    pace = Pace()
    if codes := error_codes(answer):
        caller.listener.context.node.counts.on_errors(header.api_key, codes)
    buffers = await pace.finish(encode_in_steps(caller.throttle.announce(answer), header.api_version))
    return frame_answer(header, buffers, is_flexible=answer.wire_versions.is_flexible(header.api_version))
