"""Requests that set a quota, and writes that use it up."""

from base64 import b64encode

QUOTAS = "/v3/clusters/-/quotas"
WRITES = "/topics/t"


async def limit(api, entity, **limits):
    answer = await api("POST", f"{QUOTAS}:alter", json={"data": [{"entity": entity, "limits": limits}]})
    assert answer.status == 204, answer


async def write(api, size_bytes, **options):
    record = b64encode(bytes(size_bytes)).decode()
    headers = {"Content-Type": "application/vnd.kafka.binary.v2+json", **options.pop("headers", {})}
    return await api("POST", WRITES, json={"records": [{"value": record}]}, headers=headers, **options)
