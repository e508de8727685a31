"""The private part of the client, which `Client`, `AsyncClient` and the command line share.

`retries.py` has the rules for a request, without I/O. All code that waits is written only once, as coroutines that use
a `Runtime` (`runtime.py`). With the asyncio runtime, these coroutines suspend as usual. The blocking runtime blocks the
thread instead, so a coroutine runs to its end in one step and needs no event loop.

`access/` finds the cluster and logs in. The command line shares its search (`access/search.py`), and nodes share its
reader of properties files. `queues/` declares queues, and has the parts of a worker that need none of its loops.
`links/` adapts time limits and the sizes of transfers to a slow or long link.
"""
