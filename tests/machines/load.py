"""Clients on a host of hosts.sh that write and read from `load.started` until there is a file `load.stop`.

    load.py TOPIC [KEY=VALUE...]       # settings of confluent-kafka

A Kafka producer and `kraft produce` write numbers, and a member of a group reads them. It fails unless every write and
every commit succeeds, and each number is read once.
"""

import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import Consumer, Producer

PAUSE_S = 0.01
END_S = 60


def main(topic, settings):
    failures, written, read = [], Counter(), Counter()

    def note(error, _):
        if error is not None:
            failures.append(error)

    def read_some():
        for record in consumer.consume(1000, PAUSE_S):
            note(record.error(), record)
            if record.error() is None:
                read[record.value().decode()] += 1

    producer = Producer(settings | {"enable.idempotence": True, "delivery.timeout.ms": 30_000})
    consumer = Consumer(settings | {"group.id": topic, "auto.offset.reset": "earliest", "on_commit": note})
    consumer.subscribe([topic])
    with subprocess.Popen(["kraft", "produce", topic], stdin=subprocess.PIPE, text=True) as over_http:
        while not Path("load.stop").exists():
            number = len(written)
            producer.produce(topic, f"kafka {number}", key=str(number), on_delivery=note)
            print(f"http {number}", file=over_http.stdin, flush=True)
            written.update([f"kafka {number}", f"http {number}"])
            producer.poll(0)
            read_some()
            if "kafka 0" in read and "http 0" in read:
                Path("load.started").touch()
    assert (over_http.returncode, producer.flush(END_S)) == (0, 0)
    deadline_s = time.monotonic() + END_S
    while written - read and time.monotonic() < deadline_s:
        read_some()
    consumer.close()
    assert (failures, written - read, read - written) == ([], {}, {}), (failures, written - read, read - written)
    sys.stdout.write(f"load: {len(written)} records, each written and read once\n")


main(sys.argv[1], dict(word.split("=", 1) for word in sys.argv[2:]))
