"""The client's I/O, for threads and for asyncio.

All code that waits is written only once, as coroutines that use a `Runtime` (`runtime.py`). With the asyncio runtime,
these coroutines suspend as usual. The blocking runtime blocks the thread instead, so a coroutine runs to its end in one
step and needs no event loop.
"""
