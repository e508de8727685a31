"""An application with Sentry, whose tasks hide their arguments. As a program, it enqueues them, and may run them."""

import asyncio
import dataclasses
import logging
import os
import sys

import pydantic
import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration

from kraft_log import Client
from kraft_log.tasks import Queue

integrations = [LoggingIntegration(event_level=logging.ERROR)]
sentry_sdk.init(integrations=integrations, auto_enabling_integrations=False, attach_stacktrace=True)  # the default of 3
jobs = Queue(os.environ["QUEUE"], max_deliveries=1)
MARK = os.environ["MARK"]


@dataclasses.dataclass
class Card:
    number: str = dataclasses.field(repr=False)


class Payment(pydantic.BaseModel):
    cents: int


@jobs.task
def fail(card: Card):
    own = "the task's own variable"
    raise KeyError(len(own))


@jobs.task(retry_on=())
async def fail_async(card: Card):
    await asyncio.sleep(0)
    fail(card)


@jobs.task
async def hang(card: Card):
    await asyncio.sleep(600)


@jobs.task
def log(card: Card):
    logging.getLogger("shop").error("the card was declined")


@jobs.task
def pay(payment: Payment): ...


if __name__ == "__main__":
    for name in sys.argv[2:]:
        globals()[name].using(headers={"card": MARK}).enqueue(Card(MARK))
    Client().send(pay.topic, {"task": "pay", "kwargs": {"payment": {"cents": MARK}}}, timestamp=1)
    if sys.argv[1] == "drain":
        jobs.drain()
