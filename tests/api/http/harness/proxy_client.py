"""A client that sends what the documentation of a REST proxy shows, and expects what that product responds."""

import asyncio
from typing import NamedTuple

V2 = "application/vnd.kafka.v2+json"


class Product(NamedTuple):
    manual_commits: dict
    """The settings of an instance that commits by hand."""
    commit_field: str
    commit_step: int
    """What a client adds to the offset of its last record in a commit."""
    commit_status: int
    has_headers: bool


PRODUCTS = {
    "confluent": Product({"auto.commit.enable": "false"}, "offsets", 0, 200, has_headers=False),
    "karapace": Product({"auto.commit.enable": "false"}, "offsets", 0, 204, has_headers=True),
    "strimzi": Product({"enable.auto.commit": False}, "offsets", 1, 204, has_headers=True),
    "pandaproxy": Product({"auto.commit.enable": "false"}, "partitions", 1, 204, has_headers=False),
}


class ProxyClient:
    """Writes to the topic `t`, and reads it with one instance at a time."""

    def __init__(self, api, group="g", form="json"):
        self.api = api
        self.group = group
        self.form = form
        self.node = 1
        self.instance = f"/consumers/{group}/instances/i"
        self.records_type = f"application/vnd.kafka.{form}.v2+json"

    async def send(self, method, path, body=None, *, status=200, content_type=V2, accept=V2):
        headers = {"Content-Type": content_type, "Accept": accept}
        answer = await self.api(method, path, json=body, headers=headers, node=self.node)
        assert answer.status == status, (method, path, answer.body)
        return answer.body

    async def get(self, path, body=None):
        return await self.send("GET", self.instance + path, body)

    async def post(self, path, body=None, status=204):
        return await self.send("POST", self.instance + path, body, status=status)

    async def delete(self, path=""):
        await self.send("DELETE", self.instance + path, status=204)

    async def write(self, *values, path="/topics/t", **fields):
        body = {"records": [{"value": value, **fields} for value in values]}
        await self.send("POST", path, body, content_type=self.records_type)

    async def join(self, settings=(), content_type=V2):
        body = {"name": "i", "format": self.form, **dict(settings)}
        await self.send("POST", f"/consumers/{self.group}", body, content_type=content_type)
        await self.post("/subscription", {"topics": ["t"]})

    async def poll(self, status=200):
        path = f"{self.instance}/records?timeout=200&max_bytes=300000"
        return await self.send("GET", path, accept=self.records_type, status=status)

    async def records_until(self, last_value):
        records = []
        async with asyncio.timeout(60):
            while not records or records[-1]["value"] != last_value:
                records += await self.poll()
        return records

    async def values_until(self, last_value):
        return [record["value"] for record in await self.records_until(last_value)]

    async def commit(self, product, record):
        offset = {"topic": "t", "partition": record["partition"], "offset": record["offset"] + product.commit_step}
        await self.post("/offsets", {product.commit_field: [offset]}, product.commit_status)
