"""Conversations about transactions, with the answers of Apache Kafka 4.3.1.

    python -m tests.api.kafka.transactions.conversation [FILE...]     # start Kafka, and record its answers again

In a file, `== name` begins a conversation, and `step option=value -> answer` is one of `steps`. Where Kraft differs on
purpose, `| Kraft: answer` follows, and a comment says why. The conversations of a file run at the same time.
"""

import asyncio
import re
import sys
import tempfile
from pathlib import Path

from scripts.bench.peers.kafka_servers import kafka
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.transactions.steps import Steps

FOLDER = Path(__file__).with_name("conversations")
SETTINGS = {
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 2,
}
KRAFT_SETTINGS = [*(f"{key}={value}" for key, value in SETTINGS.items()), "broker.session.timeout.ms=60000"]
"""No leader changes on a busy machine: answers show the epochs."""
DIFFERENCE = " | Kraft: "


async def play(text: str, port: int, *, is_kafka: bool = False) -> str:
    """The text of a file with the answers of the broker at `port`."""
    head, *conversations = re.split(r"(?m)^(?===)", text)
    return head + "".join(await asyncio.gather(*(_converse(one, port, is_kafka=is_kafka) for one in conversations)))


async def _converse(text: str, port: int, *, is_kafka: bool) -> str:
    title, *lines = text.split("\n")
    client = await RawClient.connect(port)
    steps = Steps(client, title.removeprefix("== "))
    await steps.prepare()
    played = [await _step(steps, line, is_kafka=is_kafka) if line[:1].isalpha() else line for line in lines]
    client.close()
    return "\n".join([title, *played])


async def _step(steps: Steps, line: str, *, is_kafka: bool) -> str:
    request, _, answers = line.partition(" -> ")
    of_kafka, _, of_kraft = answers.partition(DIFFERENCE)
    name, *words = request.split()
    pairs = (word.split("=", 1) for word in words)
    options = {key: int(value) if value.lstrip("-").isdigit() else value for key, value in pairs}
    try:
        answer = await asyncio.wait_for(getattr(steps, name)(**options), 60 + options.get("until_epoch", 0))
    except TimeoutError:
        answer = "no final answer"
    if is_kafka:
        return f"{request} -> {answer}{of_kraft and DIFFERENCE + of_kraft}"
    return f"{request} -> {of_kafka}{'' if answer == of_kafka else DIFFERENCE + answer}"


def record(files: list[Path]) -> None:
    with tempfile.TemporaryDirectory() as folder, kafka(Path(folder), nodes=1, settings=SETTINGS) as server:
        for file in files:
            file.write_text(asyncio.run(play(file.read_text(), server.port, is_kafka=True)))


if __name__ == "__main__":
    record([Path(name) for name in sys.argv[1:]] or sorted(FOLDER.glob("*.txt")))
