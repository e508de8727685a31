"""The first user of a new cluster is created once, however often the node has to try or start."""

import stat

import pytest

from broker.access import first_user
from broker.access.first_user import FIRST_USER, create_first_user, write_first_user
from broker.errors import OutcomeUnknownError
from metadata.access.scram import credentials_of
from tests.broker.access.refusing_controller import Controller
from wire.errors import ErrorCode, RefusedError

CREDENTIALS = credentials_of("wonderland", salt=bytes(16))


@pytest.fixture(autouse=True)
def quickly(monkeypatch):
    monkeypatch.setattr(first_user, "RETRY_S", 0)


async def test_the_user_is_created_as_soon_as_the_cluster_can(tmp_path):
    write_first_user(tmp_path, "admin", CREDENTIALS)
    assert stat.S_IMODE((tmp_path / FIRST_USER).stat().st_mode) == 0o600
    assert b"wonderland" not in (tmp_path / FIRST_USER).read_bytes()
    controller = Controller(
        RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, "no controller"),
        RefusedError(ErrorCode.UNSUPPORTED_VERSION, "metadata version 1"),
        OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "lost"),
    )
    await create_first_user(tmp_path, controller)
    assert [request.name for request in controller.requests] == ["admin"] * 4
    assert controller.requests[-1].credentials == CREDENTIALS
    assert not (tmp_path / FIRST_USER).exists()
    await create_first_user(tmp_path, controller)
    assert len(controller.requests) == 4


async def test_a_user_who_exists_keeps_the_password(tmp_path):
    write_first_user(tmp_path, "admin", CREDENTIALS)
    controller = Controller(RefusedError(ErrorCode.DUPLICATE_RESOURCE, "user 'admin' already exists"))
    await create_first_user(tmp_path, controller)
    assert [request.exists for request in controller.requests] == [False]
    assert not (tmp_path / FIRST_USER).exists()


async def test_a_damaged_file_does_not_stop_the_node(tmp_path):
    (tmp_path / FIRST_USER).write_text("{}")
    controller = Controller()
    await create_first_user(tmp_path, controller)
    assert controller.requests == []


def test_a_file_is_there_whole_or_not_at_all(tmp_path, monkeypatch):
    """Half of it would leave a secure cluster without any user."""

    def fail(_):
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr("os.fsync", fail)
        with pytest.raises(OSError, match="No space"):
            write_first_user(tmp_path, "admin", CREDENTIALS)
    assert not (tmp_path / FIRST_USER).exists()
    write_first_user(tmp_path, "admin", CREDENTIALS)
    assert (tmp_path / FIRST_USER).exists()
