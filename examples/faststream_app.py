"""FastStream on Kraft, through its broker for Kafka. It writes a greeting for each name.

kraft topic create names && kraft topic create greetings
faststream run faststream_app:app
echo Alice | kraft produce names
kraft consume greetings --from-beginning
"""

import os

from faststream import AckPolicy, FastStream
from faststream.kafka import KafkaBroker

broker = KafkaBroker(os.environ.get("KAFKA_SERVER", "127.0.0.1:9092"))
app = FastStream(broker)


# By default, FastStream may commit a record before its handler has returned, so a crash would lose that record.
@broker.subscriber("names", group_id="greeter", auto_offset_reset="earliest", ack_policy=AckPolicy.NACK_ON_ERROR)
@broker.publisher("greetings")
async def greet(name: str) -> str:
    return f"Hello, {name}!"
