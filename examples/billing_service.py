"""A billing service that charges each order exactly once, and announces the charge through its outbox.

sqlite3 billing.db 'CREATE TABLE charges (order_id INTEGER, cents INTEGER)'
python -c 'from billing_service import *; inbox.create_tables(); outbox.create_tables()'
kraft topic create orders
kraft topic create charges
kraft work --inbox billing_service:inbox --outbox billing_service:outbox
kraft produce orders --key alice '{"id": 1, "cents": 250}'

Run it as often as you like, and kill it at any time. An order that fails holds up only its customer's later orders.
"""

from pydantic import BaseModel
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session

from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox

engine = create_engine("sqlite:///billing.db")
inbox = Inbox(engine, "billing")
outbox = Outbox(engine)


class OrderPlaced(BaseModel):
    id: int
    cents: int


@inbox.on("orders", OrderPlaced)
def charge(tx: Session, order: OrderPlaced) -> None:
    tx.execute(text("INSERT INTO charges VALUES (:id, :cents)"), order.model_dump())
    outbox.send(tx, "charges", order, key=order.id)
