"""Celery with Kraft as its broker. docs/guides/celery.md explains the settings.

celery -A celery_tasks worker
python -c "from celery_tasks import add; add.delay(2, 3)"
"""

from celery import Celery

app = Celery("celery_tasks")
app.conf.broker_url = "kraft:///sums"  # without a host, the client finds its cluster as usual
app.conf.task_acks_late = True  # a task runs again if its worker dies


def add_numbers(first: int, second: int) -> None:
    print(f"{first} + {second} = {first + second}")


add = app.task(name="add")(add_numbers)
