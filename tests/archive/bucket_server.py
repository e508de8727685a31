"""A small S3 server on 127.0.0.1 that keeps its files in memory, and gives the answers that a test prescribes."""

import contextlib
import re

from aiohttp import web

PAGE_KEYS = 1000


def refusal(status, code, message="no"):
    return web.Response(status=status, text=f"<Error><Code>{code}</Code><Message>{message}</Message></Error>")


class BucketServer:
    def __init__(self):
        self.files = {}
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
        if request.method == "PUT":
            if "If-None-Match" in request.headers and key in self.files:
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
        return web.Response(body=self.files[key]) if key in self.files else refusal(404, "NoSuchKey")

    def listing(self, query):
        after = query.get("continuation-token") or query.get("start-after", "")
        keys = sorted(key for key in self.files if key.startswith(query["prefix"]) and key > after)
        rows = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(self.files[key])}</Size>"
            "<LastModified>2025-01-01T00:00:00Z</LastModified></Contents>"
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
