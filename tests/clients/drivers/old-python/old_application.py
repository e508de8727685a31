"""kafka-python 2.0.2 as the application of test_old_clients.py."""

import sys
from itertools import islice

import six

sys.modules["kafka.vendor.six.moves"] = six.moves  # Python 3.12 can't import it from the client's own copy of six

import kafka  # noqa: E402 - it needs the line above

assert kafka.__version__ == "2.0.2"
servers, topic, codec, *batches = sys.argv[1:]
count = 0
compression = None if codec == "none" else codec
producer = kafka.KafkaProducer(bootstrap_servers=servers, compression_type=compression, linger_ms=1000)
for batch in batches:
    for timestamp in batch.split(","):
        producer.send(topic, b"v" * 100, timestamp_ms=int(timestamp))
        count += 1
    producer.flush()
producer.close()

consumer = kafka.KafkaConsumer(topic, bootstrap_servers=servers, group_id=topic, auto_offset_reset="earliest")
for record in islice(consumer, count):
    sys.stdout.write(f"{record.timestamp}\n")
consumer.commit()
consumer.close()
