"""Lets requests and stores fail after a number of calls, and shows what a command has left in a folder."""

from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure


def files_in(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def fail_after(monkeypatch, owner, method, is_counted, count, error):
    """Let `count` of the counted calls pass, and fail the others."""
    original, left = getattr(owner, method), [count]

    def call(*arguments, **keywords):
        if is_counted(*arguments):
            left[0] -= 1
            if left[0] < 0:
                raise error
        return original(*arguments, **keywords)

    monkeypatch.setattr(owner, method, call)


def interrupt_after(monkeypatch, part_of_path, count):
    error = Failure("the network is gone", ExitCode.UNAVAILABLE)
    fail_after(monkeypatch, HttpClient, "request", lambda _, call: part_of_path in call.target, count, error)
