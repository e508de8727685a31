"""`POST T/jobs:keep`: lets a producer that can't add its topic to a queue say that the topic has jobs (S37)."""

from aiohttp import web

from api.http.access.needs import WRITE_TOPIC
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import TOPIC
from api.http.routing.paths import find_topic
from api.http.routing.route import SecondCopy
from api.http.writes.request_writes import check_writable
from metadata.requests import BARRIER, AlterConfigsRequest, ConfigChange
from metadata.topic_configs import RETENTION_JOBS


@route(
    "POST",
    TOPIC + "/jobs:keep",
    "keepKraftTopicJobs",
    needs=WRITE_TOPIC,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
)
async def post_keep(request: web.Request, context: Context) -> None:
    """Keep a topic's records from the default retention while no queue reads the topic.

    This sets `retention.jobs=true`, unless the topic has its own value. Producers of tasks send it by themselves.
    """
    topic = await find_topic(context, request)
    check_writable(topic)
    if RETENTION_JOBS not in topic.configs:
        await context.admin(BARRIER)  # an operator may have set a value at another node
        topic = await find_topic(context, request)
    if RETENTION_JOBS not in topic.configs:
        change = ConfigChange(name=RETENTION_JOBS, value="true")
        await context.admin(AlterConfigsRequest(name=topic.name, changes=(change,)))
