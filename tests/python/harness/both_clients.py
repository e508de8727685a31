"""Lets one blocking test drive `Client` and `AsyncClient`, and a proxy that loses answers."""

import asyncio
import concurrent.futures
import contextlib
import functools
import inspect
import socket
import threading

from kraft_log import AsyncClient, AsyncConsumer, Client
from kraft_log.api import AsyncApi


class OneTask:
    """Runs a consumer's calls in one task, as a plain program does. A call that overlaps another gets its own task."""

    def __init__(self, loop):
        self._loop = loop
        self._calls = asyncio.Queue()
        self._is_free = threading.Lock()
        self._serving = None

    def submit(self, call):
        if self._serving is None or not self._is_free.acquire(blocking=False):
            return asyncio.run_coroutine_threadsafe(call, self._loop)
        outcome = concurrent.futures.Future()
        self._loop.call_soon_threadsafe(self._calls.put_nowait, (call, outcome))
        return outcome

    def start(self):
        self._serving = self._serving or asyncio.run_coroutine_threadsafe(self._serve(), self._loop)

    def end(self):
        serving, self._serving = self._serving, None
        if serving is not None:
            self._loop.call_soon_threadsafe(self._calls.put_nowait, None)
            serving.result()

    async def _serve(self):
        while (asked := await self._calls.get()) is not None:
            call, outcome = asked
            try:
                settle = functools.partial(outcome.set_result, await call)
            except Exception as error:  # noqa: BLE001 - the caller gets it
                settle = functools.partial(outcome.set_exception, error)
            self._is_free.release()
            settle()


class Blocking:
    """Gives an object of the async client the methods of its blocking twin; its loop runs in another thread."""

    def __init__(self, twin, loop, task=None):
        self._twin, self._loop = twin, loop
        self._task = task or OneTask(loop)

    def _run(self, function, *arguments, **keywords):
        async def call():
            result = function(*arguments, **keywords)
            return await result if inspect.isawaitable(result) else result

        result = self._task.submit(call()).result()
        is_async = hasattr(result, "__aenter__") or hasattr(result, "__anext__") or isinstance(result, AsyncApi)
        task = self._task if isinstance(self._twin, AsyncConsumer) or result is self._twin else None
        return Blocking(result, self._loop, task) if is_async else result

    def __getattr__(self, name):
        member = self._run(getattr, self._twin, name)
        return (
            (lambda *arguments, **keywords: self._run(member, *arguments, **keywords)) if callable(member) else member
        )

    def atomic(self, commit=None):
        return self._run(self._twin.atomic, commit=commit and commit._twin)

    def work(self, topics, handler, **keywords):
        return self._run(self._twin.work, topics, lambda job: asyncio.to_thread(handler, job), **keywords)

    def __enter__(self):
        if not isinstance(self._twin, AsyncConsumer):
            return self._run(self._twin.__aenter__)
        self._task.start()
        try:
            return self._run(self._twin.__aenter__)
        except BaseException:
            self._task.end()
            raise

    def __exit__(self, *error):
        try:
            return self._run(self._twin.__aexit__, *error)
        finally:
            self._task.end()

    def __iter__(self):
        return self._run(aiter, self._twin)

    def __next__(self):
        if (record := self._run(anext, self._twin, None)) is None:
            raise StopIteration
        return record


@contextlib.contextmanager
def clients_of_kind(kind):
    """Yield a function with the arguments of `Client`; its clients are closed at the end."""
    with contextlib.ExitStack() as stack:
        if kind == "blocking":
            yield lambda *arguments, **keywords: stack.enter_context(Client(*arguments, **keywords))
            return
        loop = asyncio.new_event_loop()
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        stack.callback(loop.close)
        stack.callback(thread.join)
        stack.callback(loop.call_soon_threadsafe, loop.stop)
        yield lambda *arguments, **keywords: stack.enter_context(Blocking(AsyncClient(*arguments, **keywords), loop))


class LossyProxy:
    """Passes requests on to a node. For each text in `losses`, the answer to one request with that text is lost."""

    def __init__(self, port):
        self.losses = []
        self.requests = []
        self.sent = bytearray()
        self._port = port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._sockets = [self._listener]
        self._silenced = set()
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, node = self._listener.accept()[0], socket.create_connection(("127.0.0.1", self._port))
                self._sockets += [client, node]
                is_doomed = threading.Event()
                for copy in (self._copy_requests, self._copy_answers):
                    threading.Thread(target=copy, args=(client, node, is_doomed), daemon=True).start()

    def _copy_requests(self, client, node, is_doomed):
        with contextlib.suppress(OSError):
            node.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while chunk := client.recv(2**16):
                self.sent += chunk
                if b" HTTP/1.1\r\n" in chunk:
                    self.requests.append(chunk.partition(b"\r\n")[0].decode())
                    if self.losses and self.losses[0] in self.requests[-1]:
                        del self.losses[0]
                        is_doomed.set()
                node.sendall(chunk)

    def _copy_answers(self, client, node, is_doomed):
        with contextlib.suppress(OSError):
            while (chunk := node.recv(2**16)) and not is_doomed.is_set():
                if client not in self._silenced:
                    client.sendall(chunk)
            if client not in self._silenced:
                client.shutdown(socket.SHUT_RDWR)

    def fall_silent(self):
        """Pass no more answers on the present connections, but keep them open. New connections work."""
        self._silenced.update(self._sockets)

    def close(self):
        for connection in self._sockets:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
            connection.close()


def take(records, count):
    """Take records without a loop, so that the last one counts as finished when the next is taken."""
    return [next(records) for _ in range(count)]


def values(records):
    return [record.text for record in records]


def configure(kraft, group, **settings):
    changes = [{"name": key.replace("_", "."), "value": str(value)} for key, value in settings.items()]
    kraft.api.update_group_config_batch(group, {"data": changes})
