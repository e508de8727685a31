"""Handlers do the same in an inbox as in a plain loop that opens one transaction for each record.

It is a suite for each set-up of `tests/python/databases/`. Each case is a handler, which gets the numbers from 0 and
notes what it sees in a table or in the list `ran`. Many leave something behind for odd or even numbers.
"""

import contextlib
import contextvars
import logging

from kraft_log import Message
from kraft_log.inbox import Inbox

DJANGO_APPS = ["kraft_log.django_inbox"]
EVENTS = range(8)
TENANT = contextvars.ContextVar("tenant", default="nobody")
CASES = []


def case(*needs):
    """`needs` are among `postgresql`, `django` and `sqlalchemy`."""

    def add(handler):
        CASES.append((set(needs), handler))
        return handler

    return add


class Call:
    """What a case gets: the blocking form of its transaction, and the means to note something."""

    def __init__(self, app, tx, number, ran):
        self.tx = tx
        self.number = number
        self.ran = ran
        self._is_django = app.set_up.library == "django"

    def sql(self, statement):
        if self._is_django:
            with self.tx.cursor() as cursor:
                cursor.execute(statement)
                return cursor.fetchall() if cursor.description else []
        from sqlalchemy import text  # noqa: PLC0415 - only these set-ups need it

        result = self.tx.execute(text(statement))
        return result.all() if result.returns_rows else []

    def note(self, expression="''"):
        self.sql(f"INSERT INTO notes VALUES ({self.number}, CAST({expression} AS TEXT))")

    def after_commit(self, function):
        if self._is_django:
            self.tx.on_commit(function)
        else:
            listen(self.tx, "after_commit", lambda _: function())

    def savepoint(self):
        if not self._is_django:
            return self.tx.begin_nested()
        from django.db.transaction import atomic  # noqa: PLC0415 - only this set-up needs it

        return atomic()


def listen(*arguments):
    from sqlalchemy import event  # noqa: PLC0415 - only these set-ups need it

    event.listen(*arguments)


@case()
def functions_after_the_commit(call):
    call.note()
    if call.number % 3:
        call.after_commit(lambda: call.ran.append(("first", call.number)))
        call.after_commit(lambda: 1 / (call.number - 4))
        call.after_commit(lambda: call.ran.append(("last", call.number)))
    assert call.number != 5


@case()
def savepoints(call):
    call.note("'before'")
    with contextlib.suppress(Exception), call.savepoint():
        call.note("'inside'")
        if call.number % 2:
            call.sql("SELECT * FROM missing")
    call.note("'after'")


@case()
def context_variables(call):
    call.note(f"'{TENANT.get()}'")
    if call.number % 2:
        TENANT.set("bakery")
    call.after_commit(lambda: call.ran.append(TENANT.get()))


@case()
def deferred_constraints(call):
    call.note()
    call.sql(f"INSERT INTO children VALUES ({call.number})")
    if call.number % 3:
        call.sql(f"INSERT INTO parents VALUES ({call.number})")


@case("postgresql")
def constraints_that_one_record_makes_immediate(call):
    if call.number % 2:
        call.sql("SET CONSTRAINTS ALL IMMEDIATE")
    call.sql(f"INSERT INTO children VALUES ({call.number})")
    call.sql(f"INSERT INTO parents VALUES ({call.number})")
    call.note()


@case("postgresql")
def local_settings(call):
    if call.number % 2:
        call.sql("SET LOCAL search_path = bakery")
    call.note("current_setting('search_path') || current_setting('synchronous_commit')")


@case("postgresql")
def roles(call):
    if call.number % 2:
        call.sql("SET LOCAL ROLE pg_write_all_data")
    call.note("current_user")


@case("postgresql")
def temporary_tables(call):
    call.sql(f"CREATE TEMPORARY TABLE scratch ON COMMIT DROP AS SELECT {call.number} AS number")
    call.note("(SELECT sum(number) FROM scratch)")


@case("postgresql")
def times_and_locks_of_the_transaction(call):
    call.sql("INSERT INTO times VALUES (now())")
    call.note("(SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())")
    call.sql(f"SELECT pg_advisory_xact_lock({call.number})")


@case("sqlalchemy")
def state_of_the_session(call):
    call.note(f"'{call.tx.info.get('tenant')} {call.tx.connection().get_execution_options().get('tenant')}'")
    if call.number % 2:
        call.tx.info["tenant"] = "bakery"
        call.tx.connection().execution_options(tenant="bakery")


@case("sqlalchemy")
def listeners_of_the_session_and_its_connection(call):
    if call.number % 3 == 1:
        listen(call.tx, "after_begin", lambda *_: call.ran.append(("begin", call.number)))
        listen(call.tx, "before_commit", lambda _: call.note("'before the commit'"))
        listen(call.tx.connection(), "commit", lambda _: call.ran.append(("commit", call.number)))
    call.note()


@case("sqlalchemy", "postgresql")
def schemas_that_the_session_translates(call):
    from sqlalchemy import Column, MetaData, Table  # noqa: PLC0415 - only these set-ups need it

    if call.number % 2:
        call.tx.connection(execution_options={"schema_translate_map": {None: "bakery"}})
    call.tx.execute(Table("notes", MetaData(), Column("number"), Column("seen")).insert().values(number=call.number))


@case("django")
def signals_that_wait_for_the_commit(call):
    from django.db.transaction import on_commit  # noqa: PLC0415 - only this set-up needs it
    from django.dispatch import Signal  # noqa: PLC0415 - as above

    def on_saved(number, **_):
        on_commit(lambda: call.ran.append(6 // (number - 2)), robust=number == 4)

    call.note()
    (saved := Signal()).connect(on_saved)
    with contextlib.suppress(LookupError), call.savepoint():
        saved.send(None, number=call.number)
        if call.number == 5:
            raise LookupError


@case("django")
def languages_and_time_zones(call):
    from django.utils import timezone, translation  # noqa: PLC0415 - only this set-up needs it

    call.note(f"'{translation.get_language()} {timezone.get_current_timezone_name()}'")
    if call.number % 2:
        translation.activate("de")
        timezone.activate("Asia/Tokyo")


def prepare(app):
    logging.disable()
    app.create_tables(Inbox(app.database, "any"))
    app.tables = {
        "notes": "number INTEGER, seen TEXT",
        "children": "parent INTEGER REFERENCES parents DEFERRABLE INITIALLY DEFERRED",
        "parents": "id INTEGER PRIMARY KEY",
    }
    if not app.set_up.is_sqlite:
        app.query("DROP SCHEMA IF EXISTS bakery CASCADE")
        app.query("CREATE SCHEMA bakery")
        app.query("CREATE TABLE times (time TIMESTAMPTZ PRIMARY KEY)")
        app.tables["bakery.notes"] = app.tables["notes"]
    for name, columns in reversed(app.tables.items()):
        app.query(f"CREATE TABLE {name} ({columns})")
    app.topic = app.new_topic()
    app.client.send_many(app.topic, [Message(number, key=number) for number in EVENTS])


def take_rows(app):
    rows = {name: sorted(app.query(f"SELECT * FROM {name}"), key=repr) for name in app.tables}
    for name in app.tables:
        app.query(f"DELETE FROM {name}")
    return rows


def new_inbox(app, handler, ran):
    def handle(tx, number):
        handler(Call(app, tx, number, ran))

    async def handle_async(tx, number):
        await tx.run_sync(handle, number)

    inbox = Inbox(app.database, f"{app.topic}-{handler.__name__}", client=app.client, retry_delays_s=())
    inbox.on(app.topic, int)(handle_async if app.set_up.is_async else handle)
    return inbox


def in_plain_loop(app, handler):
    ran = []

    def in_atomic(number):
        with app.transaction() as tx:
            handler(Call(app, tx, number, ran))

    def in_session(session, number):
        with session:
            handler(Call(app, session, number, ran))
            session.commit()

    for number in EVENTS:
        with contextlib.suppress(Exception):
            if app.set_up.library == "django":
                contextvars.copy_context().run(in_atomic, number)
            elif app.set_up.is_async:
                app.wait(app.new_session().run_sync(in_session, number))
            else:
                contextvars.copy_context().run(in_session, app.new_session(), number)
        if app.set_up.is_sqlite and app.set_up.library != "django":  # the pool would keep a failed commit's transaction
            app.wait(app.database.dispose())
    return take_rows(app), ran


def in_running_inbox(app, handler):
    app.call(new_inbox(app, handler, ran := []), "drain")
    return take_rows(app), ran


def in_test_of_handler(app, handler):
    inbox = new_inbox(app, handler, ran := [])
    for number in EVENTS:
        with contextlib.suppress(Exception):
            app.call(inbox, "handle", app.topic, number)
    return take_rows(app), ran


def check_each_handler_leaves_the_same_rows_and_runs_the_same_functions(app):
    present = {app.set_up.library.removesuffix("2.0"), "sqlite" if app.set_up.is_sqlite else "postgresql"}
    differences = []
    for needs, handler in CASES:
        if needs <= present:
            expected = in_plain_loop(app, handler)
            assert len(expected[0]["notes"]) >= 4, (handler.__name__, expected)
            results = {way.__name__: way(app, handler) for way in (in_running_inbox, in_test_of_handler)}
            if any(actual != expected for actual in results.values()):
                differences.append(f"{handler.__name__}: {results}, and not {expected}")
    assert not differences, "\n".join(differences)
