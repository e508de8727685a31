"""Calls a method of an outbox or an inbox. Its state is in the application's database, so a new process imports it."""

import contextlib
import socket
import subprocess
from typing import TypeVar

import click
import msgspec

from cli.client.http_client import HttpClient
from cli.jobs import service_host
from cli.jobs.function_environment import function_environment
from cli.jobs.object_names import is_object_name
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from kraft_log.core.hosting.messages import (
    HostOptions,
    Service,
    ServiceCall,
    ServiceResult,
    Unusable,
    frame_of,
    read_messages,
)
from kraft_log.core.hosting.process import host_command

T = TypeVar("T")


def call_service(
    service: Service, name: str, result_type: type[T], method: str, /, *arguments: object, **keywords: object
) -> T:
    """Call a method of the object that `module:name` names, and return its result. Raises Failure."""
    if not is_object_name(name):
        raise click.UsageError(f"{name}: expected module:{service}, such as app.db:{service} for app/db.py.")
    options = HostOptions(service=service, takes_call=True)
    environment = function_environment(current(), lambda: HttpClient.of(current()).servers)
    link, other_end = socket.socketpair()
    with link:
        with other_end:
            command = host_command(service_host.__file__, name, other_end.fileno(), options)
            # What the application prints must not get into the command's JSON.
            process = subprocess.Popen(command, env=environment, pass_fds=[other_end.fileno()], stdout=2)  # noqa: S603 - our own program
        with process:
            with contextlib.suppress(OSError):  # the import has failed, which the process's message says
                link.sendall(frame_of(ServiceCall(method, arguments, keywords)))
            message = next((messages[0] for messages in read_messages(link) if messages), None)
    if isinstance(message, ServiceResult):
        return msgspec.msgpack.decode(message.content, type=result_type)
    if isinstance(message, Unusable):
        click.echo(message.traceback, err=True, nl=False)
        raise Failure(f"{name}: {message.problem}", ExitCode.NOT_FOUND if message.is_missing else ExitCode.FAILURE)
    raise Failure(f"{name}: its process has ended with the code {process.returncode}")
