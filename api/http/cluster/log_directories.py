"""The routes for the brokers' log directories: their size, their free space, and whether they have failed.

Each broker knows only its own directories, so this node asks the others.
"""

from typing import Final

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.access.needs import DESCRIBE_CLUSTER
from api.http.forwarding.other_brokers import ask, check_receiver, ids_without_answer, read_each
from api.http.forwarding.unanswered import broker_names
from api.http.protocol.answers import Answer, PartialListing, Resource
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import BROKER, CLUSTER
from api.http.routing.resources import Links
from broker.disks.log_directories import DirectoryState
from metadata.image import Broker


class LogDirectory(Answer):
    path: str
    is_offline: bool
    """Whether the directory has failed. The broker then continues with its other directories."""
    total_bytes: int | None
    """The size of the directory's file system. Null if it cannot be read."""
    usable_bytes: int | None
    """The free space that is left for records. Null if it cannot be read."""
    replicas_count: int
    size_bytes: int
    """The total size of the partition logs in the directory."""


class LogDirectoriesData(Resource, tag="KraftLogDirectories"):
    broker_id: int
    log_directories: list[LogDirectory] | None
    """The broker's log directories. Null if the broker did not respond."""


class LogDirectoriesDataList(PartialListing, tag="KraftLogDirectoriesList"):
    data: list[LogDirectoriesData]


class _Answered(Struct):
    log_directories: list[LogDirectory]


_decoder: Final = msgspec.json.Decoder(_Answered)


@route("GET", CLUSTER + "/brokers/-/log-directories", "listKraftLogDirectories", needs=DESCRIBE_CLUSTER)
async def list_directories(request: web.Request, context: Context) -> LogDirectoriesDataList:
    """Show how full the disks of all brokers are."""
    links = Links(request)
    found = await read_each(context, lambda broker: _directories(context, broker))
    data = [_resource(links, broker, directories) for broker, directories in found]
    unanswered = broker_names(ids_without_answer(found))
    return links.list_of(LogDirectoriesDataList, "/brokers/-/log-directories", data, unanswered=unanswered)


@route("GET", BROKER + "/log-directories", "getKraftLogDirectories", needs=DESCRIBE_CLUSTER)
async def get_directories(request: web.Request, context: Context, broker: Broker) -> LogDirectoriesData:
    """Show how full the disks of a broker are."""
    check_receiver(request, broker)
    return _resource(Links(request), broker, await _directories(context, broker))


def _resource(links: Links, broker: Broker, directories: list[LogDirectory] | None) -> LogDirectoriesData:
    return LogDirectoriesData(
        metadata=links.metadata(f"/brokers/{broker.broker_id}/log-directories"),
        cluster_id=links.cluster_id,
        broker_id=broker.broker_id,
        log_directories=directories,
    )


async def _directories(context: Context, broker: Broker) -> list[LogDirectory]:
    if broker.broker_id == context.node.broker_id:
        return [_directory(state) for state in context.node.directory_states()]
    return (await ask(context, broker, f"/brokers/{broker.broker_id}/log-directories", _decoder)).log_directories


def _directory(state: DirectoryState) -> LogDirectory:
    return LogDirectory(
        path=state.path,
        is_offline=state.is_offline,
        total_bytes=None if state.total_bytes < 0 else state.total_bytes,
        usable_bytes=None if state.usable_bytes < 0 else state.usable_bytes,
        replicas_count=len(state.logs),
        size_bytes=sum(log.size_bytes for log in state.logs),
    )
