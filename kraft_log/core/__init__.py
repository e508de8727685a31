"""The private part of the client, which `Client`, `AsyncClient` and the command line share.

`retries.py` has the rules for a request, without I/O. All that waits is written once, as coroutines over a `Runtime`
(`runtime.py`). With asyncio they suspend as usual. The blocking runtime blocks instead, so there a coroutine runs to
its end in one step, and needs no event loop.
"""
