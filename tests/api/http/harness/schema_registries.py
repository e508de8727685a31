"""A schema registry for tests, with the two reads of Confluent's API that a node uses."""

import contextlib
import json

from aiohttp import web
from aiohttp.test_utils import RawTestServer


class Registry:
    def __init__(self):
        self.url = ""
        self.answers = {}
        """By path: JSON, or a function that makes the answer."""
        self.requests = []

    def add(self, path, schema, *references, **more):
        """`path` may be an id; `references` are subjects, in their first version."""
        path = f"/schemas/ids/{path}" if isinstance(path, int) else f"/subjects/{path}/versions/1"
        named = [{"name": subject, "subject": subject, "version": 1} for subject in references]
        self.answers[path] = {"schema": json.dumps(schema), "references": named, **more}

    async def answer(self, request):
        self.requests.append(request)
        found = self.answers.get(request.raw_path)
        if callable(found):
            return await found()
        return web.json_response(found or {"error_code": 40403}, status=200 if found else 404)


@contextlib.asynccontextmanager
async def schema_registry():
    made = Registry()
    async with RawTestServer(made.answer) as server:
        made.url = f"http://kraft:s3cret@127.0.0.1:{server.port}/"
        yield made
