"""What every part of a node needs from Python and the operating system: tasks, sockets, TLS and system calls.

It knows nothing of topics, records or Raft, and imports no other package of Kraft.

- `background/` has the event loop with its queue of clients' work, the owner of tasks, the timer and the backoff.
- `sockets/` has what asyncio lacks for ports and connections.
- `tls/` builds the TLS contexts.
- `system/` has what differs between Linux and macOS.
- `manual.py` says where the installed manual is.
"""
