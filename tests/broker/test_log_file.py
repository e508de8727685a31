"""The node's log file has a size limit, and rotation loses no line."""

import os

import pytest

from broker import log_file


@pytest.fixture
def stream(tmp_path):
    descriptor = os.open(tmp_path / log_file.NAME, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    yield descriptor
    os.close(descriptor)


def test_a_full_log_file_is_rotated(tmp_path, stream):
    for number in range(7):
        os.write(stream, b"line %d\n" % number)
        assert log_file.rotate(tmp_path, bytes_max=7, streams=(stream,))
    os.write(stream, b"line 7\n")
    found = {path.name: path.read_text() for path in tmp_path.iterdir()}
    kept = {f"kraft.log.{age}": f"line {7 - age}\n" for age in range(1, log_file.KEPT + 1)}
    assert found == {"kraft.log": "line 7\n", **kept}


def test_a_log_file_below_the_limit_is_not_rotated(tmp_path, stream):
    os.write(stream, b"line\n")
    assert not log_file.rotate(tmp_path, bytes_max=6, streams=(stream,))
    assert [path.name for path in tmp_path.iterdir()] == ["kraft.log"]


def test_a_log_file_that_this_process_does_not_write_is_not_rotated(tmp_path, stream):
    os.write(stream, b"line\n")
    elsewhere = os.open(os.devnull, os.O_WRONLY)
    assert not log_file.rotate(tmp_path, bytes_max=1, streams=(elsewhere,))
    os.close(elsewhere)


def test_rotation_without_a_log_file_does_nothing(tmp_path):
    assert not log_file.rotate(tmp_path)
