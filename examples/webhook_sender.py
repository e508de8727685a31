"""A worker that delivers webhooks to your customers, signed as the specification Standard Webhooks describes.

kraft topic create deliveries
echo '{"endpoint": "acme", "id": "evt_1", "event": {"type": "order.paid"}}' | kraft produce deliveries
kraft work deliveries -g webhooks -j 32 --time-limit 30 --call webhook_sender:deliver

The file endpoints.json stands for your table of customers: {"acme": {"url": "https://...", "secret": "whsec_..."}}.
A job names only its endpoint, so that no secret gets into the topic or its dead letters. If customers choose the URLs,
send the requests through a proxy that refuses the addresses of your own network.
"""

import base64
import hmac
import json
import time
from dataclasses import dataclass
from datetime import UTC
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from pathlib import Path
from typing import Any

import httpx

from kraft_log import Job, Reject, Retry

DELAY_S_MAX = 12 * 3600  # the longest delay that a job can have
ENDPOINTS = json.loads(Path("endpoints.json").read_text(encoding="utf-8"))
# A client that follows a redirect may repeat the POST as a GET without the event, and then report that GET's success.
http = httpx.AsyncClient(follow_redirects=False, timeout=15)


@dataclass
class Delivery:
    endpoint: str
    id: str
    """The same in every attempt, so that the receiver can skip an event that arrives twice."""
    event: dict[str, Any]


async def deliver(job: Job) -> None:
    try:
        delivery = job.json(Delivery)
    except ValueError as error:
        raise Reject(str(error)) from None
    if (endpoint := ENDPOINTS.get(delivery.endpoint)) is None:
        raise Reject(f"there is no endpoint {delivery.endpoint}")
    body = json.dumps(delivery.event).encode()
    headers = signed_headers(endpoint["secret"], delivery.id, body)
    # The answer's body is never read, so it can't be too large. An error of the network has the job run again.
    async with http.stream("POST", endpoint["url"], content=body, headers=headers) as answer:
        if answer.is_success:
            return
        reason = f"{delivery.endpoint} has answered {answer.status_code}"
        if answer.status_code == HTTPStatus.GONE:  # the receiver wants no more webhooks, so switch its endpoint off too
            raise Reject(reason)
        raise Retry(reason, delay_s=requested_delay_s(answer.headers.get("retry-after", "")))


def signed_headers(secret: str, event_id: str, body: bytes) -> dict[str, str]:
    """Each attempt is signed with its own time, because receivers refuse a signature that is a few minutes old."""
    timestamp = str(int(time.time()))
    key = base64.b64decode(secret.removeprefix("whsec_"))
    signature = hmac.digest(key, f"{event_id}.{timestamp}.".encode() + body, "sha256")
    return {
        "content-type": "application/json",
        "webhook-id": event_id,
        "webhook-timestamp": timestamp,
        "webhook-signature": f"v1,{base64.b64encode(signature).decode()}",
    }


def requested_delay_s(retry_after: str) -> float | None:
    """`Retry-After` has seconds or a date (RFC 9110). Without either, the group's delay applies."""
    if retry_after.isdecimal():
        return min(float(retry_after), DELAY_S_MAX)
    try:
        date = parsedate_to_datetime(retry_after)
    except (ValueError, OverflowError):
        return None
    return min(max(date.replace(tzinfo=date.tzinfo or UTC).timestamp() - time.time(), 0), DELAY_S_MAX)
