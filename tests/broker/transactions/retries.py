"""Repeats a request as a client does, while its refusal is retriable."""

import asyncio

from broker.errors import OutcomeUnknownError
from broker.transactions.host import RETRIABLE
from wire.errors import RefusedError


async def retried(attempt):
    async with asyncio.timeout(60):
        while True:
            try:
                return await attempt()
            except (RefusedError, OutcomeUnknownError) as error:
                if error.code not in RETRIABLE:
                    raise
            await asyncio.sleep(0.005)  # sleeps: as a client does between retries
