"""A Django application in one file, which queues a job for each order once the database has committed the order.

kraft topic create receipts
python django_shop.py createtable
python django_shop.py runserver
kraft work receipts -g mailers -j 8 --time-limit 60 --call django_shop:send_receipt
curl localhost:8000/orders -d address=alice@example.com -d quantity=2

In a project with a settings module, the module of the jobs needs only `django.setup()` before it imports the models.
"""

import functools
import sys
from collections.abc import Callable

import django
from django.conf import settings
from django.core.management import execute_from_command_line
from django.db import close_old_connections, connection, models, transaction
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST

from kraft_log import Client, Job, Reject

DATABASE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db", "CONN_MAX_AGE": 60, "CONN_HEALTH_CHECKS": True}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["localhost"], DATABASES={"default": DATABASE})
django.setup()

kraft = Client()  # threads may share it, and it survives the fork of a server's workers


class Order(models.Model):
    address = models.EmailField()
    quantity = models.PositiveIntegerField()
    has_receipt = models.BooleanField(default=False)

    class Meta:
        app_label = "shop"

    def __str__(self) -> str:
        return f"order {self.pk} of {self.address}"


@require_POST
@transaction.atomic
def place_order(request: HttpRequest) -> JsonResponse:
    order = Order.objects.create(address=request.POST["address"], quantity=int(request.POST["quantity"]))
    # A job that is sent at once could run before the order is committed, or for an order that is rolled back.
    transaction.on_commit(lambda: kraft.send("receipts", {"order_id": order.pk}))
    if order.quantity > 10:
        transaction.set_rollback(True)
        return JsonResponse({"error": "out of stock"}, status=409)
    return JsonResponse({"order_id": order.pk}, status=201)


urlpatterns = [path("orders", place_order)]


def with_fresh_connections(handler: Callable[[Job], None]) -> Callable[[Job], None]:
    """Drop connections that are broken or older than CONN_MAX_AGE around each job, as Django does around a request.

    Without this, each thread would keep its connection for ever, and fail every job once the database has closed it.
    """

    @functools.wraps(handler)
    def run(job: Job) -> None:
        close_old_connections()
        try:
            handler(job)
        finally:
            close_old_connections()

    return run


@with_fresh_connections
def send_receipt(job: Job) -> None:
    order = Order.objects.filter(pk=job.json()["order_id"]).first()
    if order is None:
        raise Reject("the order was deleted")
    if not order.has_receipt:  # a job may run twice
        print(f"Receipt for {order}")
        Order.objects.filter(pk=order.pk).update(has_receipt=True)


if __name__ == "__main__":
    if sys.argv[1:] == ["createtable"]:  # a project has migrations for that
        with connection.schema_editor() as editor:
            editor.create_model(Order)
    else:
        execute_from_command_line()
