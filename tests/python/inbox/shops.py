"""An application whose inbox notes each event in a table. An event is a text such as `a1`, which has the key `a`."""

import contextlib
import threading

import sqlalchemy as sa

from kraft_log import Message
from kraft_log.core import vitals
from kraft_log.inbox import Inbox


def note(tx, event):
    tx.execute(sa.text("INSERT INTO notes (event) VALUES (:event)"), {"event": event})


class Shop:
    def __init__(self, engine, client, topic):
        self.engine = engine
        self.client = client
        self.topic = topic
        self.bad = set()
        """The events for which the usual handler fails after its write."""
        self.runs = []
        counter = "INTEGER" if engine.name == "sqlite" else "SERIAL"
        self.query(f"CREATE TABLE notes (number {counter} PRIMARY KEY, event TEXT)")

    def inbox(self, handler=None, *, model=str, many=False, start=None, name=None, engine=None, **options):
        if set(delays_s := options.setdefault("retry_delays_s", ())) == {0}:
            options.setdefault("max_deliveries", len(delays_s) + 1)
        inbox = Inbox(engine or self.engine, name or self.topic, client=self.client, **options)
        inbox.on(self.topic, model, many=many, start=start)(handler or (self.handle_many if many else self.handle))
        inbox.create_tables()
        return inbox

    def handle(self, tx, event):
        self.runs.append(event)
        note(tx, event)
        if event in self.bad:
            raise LookupError(f"no price for {event}")

    def handle_many(self, tx, events):
        for event in events:
            self.handle(tx, event)

    def send(self, events, **options):
        messages = [Message(f'"{event}"', None if event[0] == "-" else event[0], **options) for event in events.split()]
        self.client.send_many(self.topic, messages)

    def query(self, statement):
        with self.engine.begin() as tx:
            result = tx.exec_driver_sql(statement)
            return [tuple(row) for row in result] if result.returns_rows else None

    def notes(self):
        return " ".join(event for (event,) in self.query("SELECT event FROM notes ORDER BY number"))

    def consume(self, count):
        """Apply and commit the next records as a consumer of the inbox's group."""
        with self.client.consume(self.topic, group=self.topic) as records:
            for _ in range(count):
                event = records.poll(60).json()
                with self.engine.begin() as tx:
                    note(tx, event)
            records.commit()

    def trim(self, offset, partition=0):
        self.client.api.trim_partition(self.topic, partition, {"before_offset": offset})

    def recreate_topic(self, partitions=1):
        self.client.delete_topic(self.topic)
        self.client.create_topic(self.topic, partitions=partitions)


def parked(inbox):
    return {found.record.text.strip('"'): found.status for found in inbox.parked(10_000)}


@contextlib.contextmanager
def running(inbox):
    stop = threading.Event()
    thread = threading.Thread(target=inbox.run, kwargs={"stop": stop})
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def has_problem(words):
    return any(words in problem.text for problem in list(vitals.problems.values()))
