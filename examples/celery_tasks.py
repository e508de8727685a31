"""Celery with Kraft as its broker, through Celery's transport for Kafka.

celery -A celery_tasks worker --pool threads
python -c "from celery_tasks import add; add.delay(2, 3)"

That transport gives each partition to one worker. For many workers on one topic, `kraft work --call` is simpler.
"""

import os

from celery import Celery

app = Celery("celery_tasks", broker=f"confluentkafka://{os.environ.get('KAFKA_SERVER', '127.0.0.1:9092')}")
app.conf.broker_transport_options = {"allow_create_topics": True}
app.conf.worker_enable_remote_control = False  # the transport has no broadcasts


def add_numbers(first: int, second: int) -> None:
    print(f"{first} + {second} = {first + second}")


add = app.task(name="add")(add_numbers)
