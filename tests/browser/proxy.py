"""A reverse proxy that serves one node below a path."""

import contextlib

import aiohttp
from aiohttp import web
from aiohttp.test_utils import TestServer
from yarl import URL

PREFIX = "/team/kafka"
OF_ONE_CONNECTION = {"connection", "transfer-encoding"}


def passed_on(headers):
    return {name: value for name, value in headers.items() if name.lower() not in OF_ONE_CONNECTION}


@contextlib.asynccontextmanager
async def proxy_of(port, *, is_stalled=lambda request: False):
    """Yields its address with the path, and a list of the paths that it was asked for outside of that.

    While `is_stalled(request)`, it keeps that response open and forwards nothing of it.
    """
    outside = []

    async def forward(request):
        if not request.raw_path.startswith(f"{PREFIX}/"):
            outside.append(request.raw_path)
            raise web.HTTPNotFound
        url = URL(f"http://127.0.0.1:{port}{request.raw_path.removeprefix(PREFIX)}", encoded=True)
        sent = {"headers": passed_on(request.headers), "data": await request.read() or None, "allow_redirects": False}
        async with client.request(request.method, url, **sent) as answer:
            response = web.StreamResponse(status=answer.status, headers=passed_on(answer.headers))
            with contextlib.suppress(ConnectionError):
                await response.prepare(request)
                async for piece in answer.content.iter_any():
                    if not is_stalled(request):
                        await response.write(piece)
            return response

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", forward)
    async with aiohttp.ClientSession(auto_decompress=False) as client, TestServer(app) as server:
        yield f"http://127.0.0.1:{server.port}{PREFIX}", outside
