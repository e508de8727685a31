"""Topics and records for the page of messages, and the rows in which it shows them."""

import base64
import json

TOPICS = "/v3/clusters/-/topics"


def text(content):
    return {"type": "STRING", "data": content}


def octets(content):
    return {"type": "BINARY", "data": base64.b64encode(content).decode()}


def create(cluster, topic, *, partitions=1, **configs):
    settings = [{"name": name.replace("_", "."), "value": value} for name, value in configs.items()]
    with cluster[1].client() as client:
        body = {"topic_name": topic, "partitions_count": partitions, "configs": settings}
        answer = client.request("POST", TOPICS, json.dumps(body).encode())
    assert answer.status == 201, answer.body


def write(cluster, topic, *records):
    entries = [{"id": str(index), **record} for index, record in enumerate(records)]
    with cluster[1].client(timeout_s=30) as client:
        answer = client.request("POST", f"{TOPICS}/{topic}/records:batch", json.dumps({"entries": entries}).encode())
    assert answer.json()["failures"] == []


def stored(cluster, topic, place):
    """The bytes of each "key" or "value" in the first partition."""
    records = cluster[1].ask(f"{TOPICS}/{topic}/partitions/0/records?offset=0&format=binary")["records"]
    return [base64.b64decode(record[place]["data"]) for record in records]


def address(cluster, topic="", query="", node=1):
    return f"http://127.0.0.1:{cluster[node].port}/console" + (f"/topics?topic={topic}{query}" if topic else "")


def rows(tab):
    return tab.get_by_role("grid", name="Records").locator("tbody tr[aria-rowindex]")


def cells(tab, column):
    """Of each row, counted from 1."""
    return rows(tab).locator(f"td:nth-child({column})")


async def downloaded(tab, button):
    """The name and the bytes of the file that a button saves."""
    async with tab.expect_download() as saving:
        await tab.get_by_role("button", name=button).click()
    saved = await saving.value
    return saved.suggested_filename, (await saved.path()).read_bytes()
