"""Jobs with references in an `HttpQueue`, and the calls that follow or cancel them."""

import base64
import datetime as dt

from kraft_log.core.queues.ref_texts import scheduled_ref, written_ref
from tests.api.http.harness.queues import HttpQueue, run_command
from tests.api.http.harness.real_groups import C
from tests.waiting import until


async def declared(nodes, *jobs, **options):
    """Return a queue that has had no worker, and the references of its jobs."""
    queue = await HttpQueue(nodes).create(*jobs, **options)
    answer = await nodes("PUT", queue.path, json={"topics": [queue.name]})
    assert answer.status < 300, answer
    return queue, [written_ref(queue.name, 0, offset, job.encode()) for offset, job in enumerate(jobs)]


async def found(queue, ref, status=200):
    answer = await queue.api("GET", f"{queue.path}/jobs:state", params={"ref": ref}, node=2)
    assert answer.status == status, answer
    return answer.body


async def states(queue, refs):
    return [(await found(queue, ref))["state"] for ref in refs]


async def cancel(queue, ref):
    answer = await queue.api("POST", f"{queue.path}/jobs:cancel-ref", json={"ref": ref}, node=2)
    return answer.body["result"] if answer.status == 200 else f"{answer.status}: {answer.body['message']}"


async def schedule(queue, text, **fields):
    value = {"type": "BINARY", "data": base64.b64encode(text.encode()).decode()}
    answer = await queue.api("POST", f"{C}/topics/{queue.name}/schedules", json={"value": value, **fields})
    assert answer.status == 200, answer
    due_ms = round(dt.datetime.fromisoformat(answer.body["due"]).timestamp() * 1000)
    return scheduled_ref(queue.name, due_ms, answer.body["id"])


async def hand_over(queue, capfd):
    former = queue.api.cluster.leader(queue.topic).node
    successor_id = next(one for one in queue.topic.partitions[0].replicas if one != former.broker_id)
    words = "partition", "transfer-leader", f"{queue.name}-0", "--to", successor_id, "--keep"
    assert (await run_command(queue.api, capfd, *words))[0] == 0
    await until(lambda: queue.api.cluster.leader(queue.topic).node is not former)
