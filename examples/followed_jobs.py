"""A FastAPI shop whose jobs commit with its orders, and can be followed, cancelled and traced.

kraft topic create orders
uvicorn followed_jobs:app
kraft work --tasks followed_jobs:invoices --outbox followed_jobs:outbox -j 8
curl localhost:8000/orders -H 'Content-Type: application/json' -d '{"customer":"alice","pages":3}'
curl localhost:8000/orders/1
curl -X DELETE localhost:8000/orders/1

Both programs print their spans. Set DATABASE_URL to use PostgreSQL, and SENTRY_DSN to report failed deliveries.
While a file `printer-is-off` exists, each job fails and waits for its retry, which holds up no other job.
"""

import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import sentry_sdk
from fastapi import FastAPI, HTTPException
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
from pydantic import BaseModel
from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

from kraft_log import Reject
from kraft_log.outbox import Outbox, add_tables
from kraft_log.tasks import Queue, current_job

sentry_sdk.init()
provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(ConsoleSpanExporter(formatter=lambda span: span.to_json(None) + "\n")))
trace.set_tracer_provider(provider)
tracer = trace.get_tracer("shop")

engine = create_engine(os.environ.get("DATABASE_URL", "sqlite:///orders.db"))
Session = sessionmaker(engine)
outbox = Outbox(engine)
invoices = Queue("invoices", retry_delays_s=[10, 60])


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    job_ref: Mapped[str] = mapped_column(default="")


class NewOrder(BaseModel):
    customer: str
    pages: int


add_tables(Base.metadata)


@invoices.task
def print_invoice(customer: str, pages: int) -> None:
    sentry_sdk.set_user({"username": customer})  # no other job's error gets this user
    if Path("printer-is-off").exists():
        raise ConnectionError("the printer is off")
    for _ in range(pages):
        if (job := current_job()) and job.is_cancelled:
            raise Reject("the order was cancelled")  # a cancelled job makes no dead letter
        time.sleep(1)
    print(f"Printed the invoice of {customer}")


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    Base.metadata.create_all(engine)  # a project has migrations for that
    yield


app = FastAPI(lifespan=lifespan)


@app.post("/orders", status_code=201)
def place_order(new: NewOrder) -> dict[str, int]:
    """Commit the order, its event and its job together. This works even while the cluster is down."""
    with tracer.start_as_current_span("place order"), Session.begin() as tx:
        order = Order(customer=new.customer)
        order.job_ref = print_invoice.using(outbox=tx).enqueue(new.customer, new.pages).ref
        tx.add(order)
        tx.flush()
        outbox.send(tx, "orders", {"id": order.id}, key=new.customer)
        if new.pages > 100:
            raise HTTPException(409, "there is not enough paper")  # this rolls back all three
        return {"id": order.id}


@app.get("/orders/{order_id}")
def follow_order(order_id: int) -> dict[str, object]:
    status = outbox.state(job_ref_of(order_id))
    return {"state": status.state, "error": status.error}


@app.delete("/orders/{order_id}")
def cancel_order(order_id: int) -> dict[str, str]:
    return {"result": outbox.cancel(job_ref_of(order_id))}


def job_ref_of(order_id: int) -> str:
    with Session() as session:
        if (order := session.get(Order, order_id)) is None:
            raise HTTPException(404, "there is no such order")
        return order.job_ref
