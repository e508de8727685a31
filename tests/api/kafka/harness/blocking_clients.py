"""Runs a client that blocks beside the nodes of this process."""

import asyncio
from typing import Any


async def in_thread(work, *arguments: Any) -> Any:
    """A client that blocks."""
    return await asyncio.wait_for(asyncio.to_thread(work, *arguments), 90)
