"""A program that tries an inbox with Django's routers and a second database, in the folder of its first argument."""

# ruff: noqa: DJ008 - nothing shows these models

import sys
import threading

import django
import pytest
from django.conf import settings


class Router:
    """It reads from a replica, and keeps `Audit` and the cache in another database."""

    def db_for_read(self, model, **_):
        return "audit" if model.__name__ in ("Audit", "CacheEntry") else "replica"

    def db_for_write(self, model, **_):
        if model.__name__ == "Price":
            raise PermissionError
        return "audit" if model.__name__ in ("Audit", "CacheEntry") else "default"

    def allow_relation(self, *_, **__):
        return True


settings.configure(
    DATABASES={
        alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{sys.argv[1]}/{alias}.db", "CONN_MAX_AGE": None}
        for alias in ("default", "replica", "audit")
    },
    DATABASE_ROUTERS=[Router()],
    CACHES={"default": {"BACKEND": "django.core.cache.backends.db.DatabaseCache", "LOCATION": "cache"}},
)
django.setup()

from django.core.cache import cache  # noqa: E402 - it needs the settings
from django.core.management import call_command  # noqa: E402 - as above
from django.db import connection, connections, models, transaction  # noqa: E402 - as above
from django.utils import translation  # noqa: E402 - as above

from kraft_log.inbox import Inbox  # noqa: E402 - as above


class Account(models.Model):
    balance = models.IntegerField(default=0)

    class Meta:
        app_label = "shop"


class Price(models.Model):
    class Meta:
        app_label = "shop"


class Audit(models.Model):
    account = models.ForeignKey(Account, models.DO_NOTHING, null=True, blank=True, db_constraint=False)

    class Meta:
        app_label = "shop"


def handle(function):
    inbox = Inbox(connection, "billing")
    inbox.on("orders")(lambda *_: function())
    inbox.handle("orders", 1)


def counts(model):
    return {alias: count for alias in connections if (count := model.objects.using(alias).count())}


def check_a_read_sees_the_writes_of_its_transaction():
    def deposit_twice():
        for _ in range(2):
            account = Account.objects.get()
            account.balance += 1
            account.save()

    handle(deposit_twice)
    assert Account.objects.using("default").get().balance == 2


def check_a_model_that_is_not_written_there_is_read_where_the_router_says():
    seen = []
    handle(lambda: seen.extend([Price.objects.all().db, Audit.objects.all().db]))
    assert seen == ["replica", "audit"]


def check_a_write_to_another_database_fails_before_it_is_made():
    writes = (
        Audit.objects.create,
        Audit().save,
        lambda: Audit.objects.bulk_create([Audit()]),
        Audit.objects.get_or_create,
        lambda: Account.objects.get().audit_set.create(account_id=1),
    )
    for write in writes:
        with pytest.raises(RuntimeError, match=r"Audit to the database 'audit'.*on_commit.*using"):
            handle(write)
    assert counts(Audit) == {}


def check_the_rule_leaves_alone_what_is_not_the_handlers_own_routed_write():
    def write():
        audit = Audit(account=Account.objects.get())
        audit.validate_constraints()
        audit.save(using="audit")
        cache.set("price", 7)
        transaction.on_commit(Audit.objects.create)
        thread = threading.Thread(target=lambda: (Audit.objects.create(), connections.close_all()))
        thread.start()
        thread.join()

    handle(write)
    Audit.objects.create()
    assert counts(Audit) == {"audit": 4}
    assert cache.get("price") == 7
    assert Account.objects.all().db == "replica"


def check_a_block_of_atomic_that_stays_open_fails_the_record():
    def leave_open():
        transaction.atomic().__enter__()
        Account.objects.create()

    with pytest.raises(RuntimeError, match="inside a block of atomic"):
        handle(leave_open)
    assert counts(Account) == {"default": 1}


def check_a_handler_has_the_default_language_and_leaves_that_of_its_caller():
    seen = []
    with translation.override("de"):
        handle(lambda: seen.append(translation.get_language()))
        seen.append(translation.get_language())
    assert seen == ["en-us", "de"]


def check_handle_raises_the_error_of_a_function_after_the_commit():
    with pytest.raises(ZeroDivisionError):
        handle(lambda: (Account.objects.create(), transaction.on_commit(lambda: 1 / 0)))
    assert counts(Account) == {"default": 2}


for alias in connections:
    with connections[alias].schema_editor() as editor:
        for model in (Account, Price, Audit):
            editor.create_model(model)
call_command("createcachetable", database="audit")
Account.objects.create()
for name, check in list(globals().items()):
    if name.startswith("check_"):
        check()
