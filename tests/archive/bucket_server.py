"""A small S3 server on 127.0.0.1 that keeps its files in memory, and gives the answers that a test prescribes."""

import contextlib
import re
from urllib.parse import unquote

import pytest
from aiohttp import web

from archive import s3_settings, s3_store
from tests.archive.stores import KEYS

PAGE_KEYS = 1000
VARIABLES = [variable for variables in s3_settings._VARIABLES.values() for variable in variables]


def refusal(status, code, message="no"):
    return web.Response(status=status, text=f"<Error><Code>{code}</Code><Message>{message}</Message></Error>")


class BucketServer:
    def __init__(self):
        self.files = {}
        self.archived = set()
        self.ignores_conditions = False
        self.requests = []
        self.answers = []
        """For the next requests, one each: an answer, None for the usual one, or a coroutine function for either."""
        self.rule = lambda request: None
        """The same for all later requests."""
        self.endpoint = None

    @property
    def url(self):
        return f"s3://bucket/all?endpoint={self.endpoint}"

    async def handle(self, request):
        self.requests.append(request)
        answer = self.answers.pop(0) if self.answers else self.rule(request)
        if callable(answer):
            answer = await answer(request)
        await request.read()
        return await self.usual_answer(request) if answer is None else answer

    async def usual_answer(self, request):
        key, body = request.path.removeprefix("/bucket/"), await request.read()
        if source := request.headers.get("x-amz-copy-source"):
            if (data := self.files.get(unquote(source).lstrip("/").removeprefix("bucket/"))) is None:
                return refusal(404, "NoSuchKey")
            self.files[key] = data
            return web.Response(text='<CopyObjectResult><ETag>"1"</ETag></CopyObjectResult>')
        if request.method == "PUT":
            if "If-None-Match" in request.headers and key in self.files and not self.ignores_conditions:
                return refusal(412, "PreconditionFailed")
            self.files[key] = body
            return web.Response(headers={"ETag": '"1"'})
        if request.method == "POST":
            keys = re.findall("<Key>(.*?)</Key>", body.decode())
            self.files = {key: data for key, data in self.files.items() if key not in keys}
            rows = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
            return web.Response(text=f"<DeleteResult>{rows}</DeleteResult>")
        if "list-type" in request.query:
            return self.listing(request.query)
        return self.content(key, request)

    def content(self, key, request):
        if key not in self.files:
            return refusal(404, "NoSuchKey")
        if key in self.archived:
            return refusal(403, "InvalidObjectState")
        if "Range" not in request.headers:
            return web.Response(body=self.files[key])
        start, part = request.http_range.start, self.files[key][request.http_range]
        headers = {"Content-Range": f"bytes {start}-{start + len(part) - 1}/{len(self.files[key])}"}
        return web.Response(status=206, body=part, headers=headers)

    def listing(self, query):
        after = query.get("continuation-token") or query.get("start-after", "")
        keys = sorted(key for key in self.files if key.startswith(query["prefix"]) and key > after)
        if "delimiter" in query:
            paths = [key.removeprefix(query["prefix"]) for key in keys]
            folders = sorted({query["prefix"] + path.partition("/")[0] + "/" for path in paths if "/" in path})
            rows = "".join(f"<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>" for folder in folders)
            return web.Response(text=f"<ListBucketResult>{rows}</ListBucketResult>")
        order = {key: position for position, key in enumerate(self.files)}
        rows = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(self.files[key])}</Size>"
            f"<LastModified>2025-01-01T00:00:00.{order[key]:06}Z</LastModified></Contents>"
            for key in keys[:PAGE_KEYS]
        )
        more = f"<NextContinuationToken>{keys[PAGE_KEYS - 1]}</NextContinuationToken>" if keys[PAGE_KEYS:] else ""
        return web.Response(text=f"<ListBucketResult>{rows}{more}</ListBucketResult>")


@contextlib.asynccontextmanager
async def running_bucket():
    server = BucketServer()
    application = web.Application(client_max_size=64 << 20)
    application.router.add_route("*", "/{path:.*}", server.handle)
    runner = web.AppRunner(application, handler_cancellation=True, shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        server.endpoint = f"http://127.0.0.1:{runner.addresses[0][1]}"
        yield server
    finally:
        await runner.cleanup()


@pytest.fixture
async def bucket(monkeypatch):
    monkeypatch.setattr(s3_store, "PAUSE_FIRST_S", 0.001)
    for variable in VARIABLES:
        monkeypatch.delenv(variable, raising=False)
    for variable, value in KEYS.items():
        monkeypatch.setenv(variable, value)
    async with running_bucket() as server:
        yield server
