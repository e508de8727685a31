"""Close a listening port without losing a connection that was accepted in the same iteration of the loop.

asyncio accepts a socket in one iteration and gives it a transport in the next. If the server closes between the two,
that fails silently, and the socket stays open without a protocol until the garbage collector finds it.
"""

import asyncio


def close_port(server: asyncio.Server) -> None:
    """Accept nothing more from now on, and close the server in the loop's next iteration; safe to call twice."""
    if not server.sockets:
        return  # its loop may have ended
    loop = asyncio.get_running_loop()
    for listening in server.sockets:
        loop.remove_reader(listening.fileno())
    loop.call_soon(server.close)
