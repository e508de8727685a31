"""Each private or undocumented part of SQLAlchemy and Django that Kraft uses exists, and does what Kraft expects."""

import operator
import pkgutil
import re
import subprocess
import sys
from pathlib import Path

import pytest
import sqlalchemy as sa
from sqlalchemy import orm

import kraft_log
from kraft_log.core.databases import private_parts

IN_DJANGO = """
import sys, threading
from concurrent.futures import ThreadPoolExecutor
import django
from django.conf import settings

askers = set()
class Router:
    def db_for_write(self, model, **hints):
        askers.add(sys._getframe(2).f_code.co_name)

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
apps = ["django.contrib.auth", "django.contrib.contenttypes"]
settings.configure(DATABASES={"default": database}, DATABASE_ROUTERS=[Router()], INSTALLED_APPS=apps)
django.setup()
from django.contrib.auth.models import Permission
from django.contrib.contenttypes.models import ContentType
from django.db import connection, connections, transaction
from django.test import TestCase
from kraft_log.core.databases import private_parts
from tests.python.databases.test_private_parts import find_all

find_all("django")
Permission(content_type=ContentType(id=1)).validate_constraints()
assert askers == private_parts.DJANGO_ASKS_WITHOUT_WRITE, askers

own = connections["default"]
assert private_parts.is_django_connection_of_this_thread(own)
assert not private_parts.is_django_connection_of_this_thread(connection)
assert not ThreadPoolExecutor().submit(private_parts.is_django_connection_of_this_thread, own).result()

with transaction.atomic():
    assert not private_parts.is_in_django_test(own)
TestCase.setUpClass()
assert private_parts.is_in_django_test(own)
"""


def find_all(library):
    """Raise AttributeError if the library lacks one of its listed parts."""
    for owner, names in private_parts.UNDOCUMENTED.items():
        if owner.startswith(library):
            operator.attrgetter(*names)(pkgutil.resolve_name(owner))


@pytest.fixture
def engine():
    engine = sa.create_engine("sqlite://")
    yield engine
    engine.dispose()


def test_a_session_has_its_private_parts(engine):
    find_all("sqlalchemy")
    session = orm.Session(binds={sa.table("orders"): engine})
    assert private_parts.session_binds(session) == [engine]
    with private_parts.as_if_flushing(session), pytest.raises(sa.exc.InvalidRequestError, match="already flushing"):
        session.flush()


def test_a_connection_commits_through_the_wrapper_and_its_pooled_connection(engine):
    steps = []
    with engine.connect() as connection:
        connection.connection.commit = lambda: steps.append("pooled")
        private_parts.wrap_commit(connection, lambda commit: (commit(), steps.append("wrapper")))
        connection.begin().commit()
    assert steps == ["pooled", "wrapper"]


def test_a_copy_of_a_connection_has_its_engines_listeners_and_shares_none_of_its_own(engine):
    heard = []
    sa.event.listen(engine, "begin", lambda _: heard.append("engine"))
    with engine.connect() as connection:
        first = private_parts.unused_copy(connection)
        sa.event.listen(first, "begin", lambda _: heard.append("first copy"))
        private_parts.unused_copy(connection).begin().rollback()
    assert heard == ["engine"]


@pytest.mark.ci
def test_django_has_its_private_parts():
    pytest.importorskip("django")
    subprocess.run([sys.executable, "-c", IN_DJANGO], check=True, timeout=120, cwd=Path(__file__).parents[3])


def test_no_other_file_uses_these_private_names():
    listing = Path(private_parts.__file__)
    names = set(re.findall(r"\.(_[A-Za-z]\w+)", listing.read_text()))
    assert "_commit_impl" in names
    used = re.compile(rf"""(?<!self)[."'](?:{"|".join(names)})\b""")
    assert [path for path in Path(kraft_log.__file__).parent.rglob("*.py") if used.search(path.read_text())] == [
        listing
    ]
