"""A program that makes each public call fail in each way, and prints where the login or the payload was seen.

Its own frames have neither, because both are globals. It also reports errors to Sentry, if that is installed.
"""

import asyncio
import base64
import contextlib
import http.server
import inspect
import json
import logging
import os
import re
import socket
import ssl
import sys
import tempfile
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import celery
import sqlalchemy

from cli.security.authority import Authority
from kraft_log import AsyncClient, Client, Message, ScheduledMessage
from kraft_log.core.queues.ref_texts import written_ref
from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue
from tests.python.harness.leaks import places_of

SECRET = os.urandom(8).hex()
PAYLOAD = os.urandom(8).hex()
MARKS = {
    "login": (SECRET, base64.b64encode(f"shop:{SECRET}".encode()).decode()),
    "payload": (PAYLOAD, base64.b64encode(PAYLOAD.encode()).decode()),
}
LOGINS = {"password": {"user": "shop", "password": SECRET}, "token": {"token": lambda: SECRET}}
REF = written_ref("t", 0, 0, b"")
TIMEOUT_S = 0.1
TIMEOUTS_S = {"timed out": TIMEOUT_S, "unreachable": TIMEOUT_S}
"""The other ways fail without a timeout, even on a busy machine."""
FOLDER = Path(sys.argv[1])
REPORTED = sys.argv[2]
"""A pattern for the calls whose errors go to Sentry, because each event takes a twentieth of a second."""

leaks = defaultdict(set)
failed = {}
events = []


def each(iterator):
    return anext(iterator) if hasattr(iterator, "__anext__") else next(iterator)


def block(manager, body):
    async def block_async():
        async with manager as entered:
            if inspect.isawaitable(result := body(entered)):
                await result

    if hasattr(manager, "__aenter__"):
        return block_async()
    with manager as entered:
        return body(entered)


CLIENT_CALLS = {
    "create_topic": lambda kraft: kraft.create_topic("t"),
    "list_topics": lambda kraft: kraft.list_topics(),
    "delete_topic": lambda kraft: kraft.delete_topic("t"),
    "send": lambda kraft: kraft.send("t", {"card": PAYLOAD}, headers={"h": PAYLOAD}),
    "send_many": lambda kraft: kraft.send_many("t", [Message(PAYLOAD, headers={"h": PAYLOAD})]),
    "schedule": lambda kraft: kraft.schedule("t", PAYLOAD, headers={"h": PAYLOAD}, delay_s=1),
    "schedule_many": lambda kraft: kraft.schedule_many("t", [ScheduledMessage(PAYLOAD, delay_s=1)]),
    "cancel_schedule": lambda kraft: kraft.cancel_schedule("t", "a"),
    "schedules": lambda kraft: each(kraft.schedules("t")),
    "job_state": lambda kraft: kraft.job_state("g", REF),
    "cancel_job": lambda kraft: kraft.cancel_job("g", REF),
    "read": lambda kraft: each(kraft.read("t")),
    "consume": lambda kraft: block(kraft.consume("t", group="g"), each),
    "atomic": lambda kraft: block(kraft.atomic(), lambda batch: batch.send("t", PAYLOAD)),
    "declare_queue": lambda kraft: kraft.declare_queue("g", topics="t"),
    "work": lambda kraft: kraft.work("t", print, group="g"),
    "api": lambda kraft: kraft.api.create_user({"user_name": "ann", "password": SECRET}),
}


def note(text: str): ...


def task_of(kraft):
    return Queue("t", client=kraft).task(note)


def queue_of(kraft):
    queue = Queue("t", client=kraft)
    queue.task(note)
    return queue


def outbox_of(kraft):
    """Return an outbox with a row that waits."""
    engine = sqlalchemy.create_engine(f"sqlite:///{tempfile.mkdtemp(dir=FOLDER)}/db")
    sqlalchemy.event.listen(engine, "connect", lambda connection, _: connection.execute("PRAGMA synchronous = OFF"))
    outbox = Outbox(engine, client=kraft)
    outbox.create_tables()
    with engine.begin() as tx:
        outbox.send(tx, "t", PAYLOAD, headers={"h": PAYLOAD})
    return outbox


OTHER_CALLS = {
    "enqueue": lambda kraft: task_of(kraft).enqueue(PAYLOAD),
    "enqueue later": lambda kraft: task_of(kraft).using(delay_s=1, headers={"h": PAYLOAD}).enqueue(text=PAYLOAD),
    "aenqueue": lambda kraft: task_of(kraft).aenqueue(PAYLOAD),
    "Queue.declare": lambda kraft: queue_of(kraft).declare(),
    "Queue.work": lambda kraft: queue_of(kraft).work(),
    "Queue.drain": lambda kraft: queue_of(kraft).drain(),
    "Queue.state": lambda kraft: queue_of(kraft).state(REF),
    "Queue.acancel": lambda kraft: queue_of(kraft).acancel(REF),
    "relay": lambda kraft: outbox_of(kraft).relay(drain=True),
    "arelay": lambda kraft: outbox_of(kraft).arelay(drain=True),
}


async def cancel_a_send(address):
    async with AsyncClient(address, **LOGINS["password"], timeout_s=TIMEOUT_S) as kraft, asyncio.timeout(TIMEOUT_S / 4):
        await kraft.send("t", PAYLOAD)


def client_with_file(line):
    path = Path(tempfile.mkdtemp(dir=FOLDER), "client.properties")
    path.write_text(f"sasl.username=shop\nsasl.password={SECRET}\n{line}\n")
    return Client(config_file=path)


MISTAKES = {
    "a password in an address": lambda: Client(f"http://shop:{SECRET}@127.0.0.1"),
    "a password and a token": lambda: AsyncClient(user="shop", password=SECRET, token=SECRET),
    "an unknown keyword": lambda: Client(user="shop", password=SECRET, host="a"),
    "a missing authority": lambda: Client("https://localhost", user="shop", password=SECRET, ca_file="missing"),
    "a wrong file": lambda: client_with_file(
        "bootstrap.servers=localhost:1\nsecurity.protocol=SASL_SSL\nssl.ca.location=missing"
    ),
    "a token of two lines": lambda: Client("http://127.0.0.1:1", token=f"{SECRET}\n.").list_topics(),
    "a value without JSON": lambda: Client("127.0.0.1:1").send("t", [PAYLOAD, object()]),
    "a value with NaN": lambda: Client("127.0.0.1:1").send("t", [PAYLOAD, float("nan")]),
    "a batch without a block": lambda: Client("127.0.0.1:1").atomic().send("t", PAYLOAD),
    "an argument of another type": lambda: task_of(None).enqueue([PAYLOAD]),
    "an argument too many": lambda: task_of(None).message(PAYLOAD, PAYLOAD),
    "a direct call": lambda: task_of(None)(PAYLOAD, PAYLOAD),
    "no transaction": lambda: outbox_of(None).send(None, "t", PAYLOAD),
}


def attempt(name, function, *arguments):
    async def finish():
        if inspect.isawaitable(result := function(*arguments)):
            await result

    try:
        if arguments and isinstance(arguments[0], AsyncClient):
            asyncio.run(block(arguments[0], lambda _: finish()))
        elif inspect.isawaitable(result := function(*arguments)):
            asyncio.run(result)
    except Exception as error:  # noqa: BLE001 - each kind may be reported
        failed[name] = type(error).__name__
        for kind in MARKS:  # noqa: PLC0206 - the marks must stay out of this frame
            for place in places_of(MARKS[kind], error):
                leaks[f"{kind} in {place}"].add(name)
        if sentry_sdk is not None and re.search(REPORTED, name):
            sentry_sdk.capture_exception(error)
    else:
        failed[name] = None


def delay_with_celery(address, timeout_s):
    scheme, _, place = address.partition("://")
    app = celery.Celery(broker=f"kraft://shop:{SECRET}@{place}/shop{'?ssl=true' * (scheme == 'https')}")
    app.conf.broker_transport_options = {"client": {"timeout_s": timeout_s}}
    app.conf.broker_connection_timeout = timeout_s
    app.send_task("note", [PAYLOAD], retry=False)


class Refusal(http.server.BaseHTTPRequestHandler):
    def refuse(self):
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        body = json.dumps({"error_code": self.server.status * 100 + 1, "message": "not allowed"}).encode()
        self.send_response(self.server.status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_DELETE = refuse  # noqa: N815 - the library's names

    def log_message(self, *_):
        pass


def refusing_server(status, tls=None):
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Refusal)
    server.socket.listen(512)
    server.status = status
    server.handle_error = lambda *_: None
    if tls is not None:
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"{'http' if tls is None else 'https'}://127.0.0.1:{server.server_port}"


def failing_addresses(stack):
    closed = stack.enter_context(socket.socket())
    closed.bind(("127.0.0.1", 0))
    silent = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=1024))
    signed = Authority.create("a stranger").certify_node(1, ["127.0.0.1"])
    (FOLDER / "node.pem").write_bytes(signed.chain + signed.key)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(FOLDER / "node.pem")
    return {
        "refused": refusing_server(403),
        "wrong login": refusing_server(401),
        "unreachable": f"http://127.0.0.1:{closed.getsockname()[1]}",
        "timed out": f"http://127.0.0.1:{silent.getsockname()[1]}",
        "bad certificate": refusing_server(403, tls),
    }


class Log(logging.Handler):
    def emit(self, record):
        line = self.format(record)
        for kind, marks in MARKS.items():
            if any(mark in line for mark in marks):
                leaks[f"{kind} in the log of {record.name}"].add(line)


def note_event(event):
    """Note the frames of a real event that have a mark, and then look at the rest of the event."""
    events.append(event["event_id"])
    frames = [
        frame
        for error in event.get("exception", {}).get("values", ())
        for frame in error.get("stacktrace", {}).get("frames", ())
    ]
    parts = [(f"{frame['module']}:{frame['function']}", frame.pop("vars", None)) for frame in frames]
    for place, part in [*parts, ("an event", event)]:
        text = json.dumps(part)
        for kind, marks in MARKS.items():
            if any(mark in text for mark in marks):
                leaks[f"{kind} in {place}"].add("Sentry")


try:
    import sentry_sdk
except ImportError:
    sentry_sdk = None
else:

    class Events(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            for item in envelope.items:
                if item.type == "event":
                    note_event(json.loads(item.get_bytes()))

    sentry_sdk.init("http://key@127.0.0.1:1/1", transport=Events, release="1", max_breadcrumbs=3)


def main():
    logging.getLogger("kraft_log").setLevel(logging.DEBUG)
    logging.getLogger().addHandler(Log())
    trusts_nobody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(16) as pool:
        addresses = failing_addresses(stack)
        runs = [pool.submit(attempt, name, mistake) for name, mistake in MISTAKES.items()]
        runs.append(pool.submit(attempt, "a cancelled send", cancel_a_send, addresses["timed out"]))
        for way, address in addresses.items():
            timeout_s = TIMEOUTS_S.get(way, 60)
            runs.append(pool.submit(attempt, f"Celery, {way}", delay_with_celery, address, timeout_s))
            for kind, calls in ((Client, CLIENT_CALLS | OTHER_CALLS), (AsyncClient, CLIENT_CALLS)):
                for name, call in calls.items():
                    for login in LOGINS if name == "send" else ["password"]:
                        client = kind(address, **LOGINS[login], tls=trusts_nobody, timeout_s=timeout_s)
                        runs.append(pool.submit(attempt, f"{kind.__name__} {name}, {way}", call, client))
        for run in runs:
            run.result()
    report = {
        "calls": list(CLIENT_CALLS),
        "errors": failed,
        "leaks": {place: sorted(names) for place, names in leaks.items()},
        "events_count": None if sentry_sdk is None else len(events),
    }
    json.dump(report, sys.stdout)


main()
