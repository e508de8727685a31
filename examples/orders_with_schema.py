"""A Pydantic model as the schema of a topic: nodes refuse what does not fit, and Kafka's clients can decode it.

python orders_with_schema.py
"""

import datetime as dt
import json

from pydantic import BaseModel, Field

from kraft_log import Client, Refused


class Order(BaseModel):
    customer: str
    quantity: int = Field(gt=0)
    due: dt.date


def main() -> None:
    with Client() as kraft:
        kraft.create_topic("orders", exist_ok=True)
        # With this level, the model can get further fields that have a default.
        kraft.api.update_subject_config("orders-value", {"compatibility": "FORWARD"})
        schema = json.dumps(Order.model_json_schema())
        kraft.api.register_schema("orders-value", {"schemaType": "JSON", "schema": schema})

        order = Order(customer="alice", quantity=2, due=dt.date(2030, 1, 31))
        kraft.send("orders", order, key=order.customer, schema=True)
        try:
            kraft.send("orders", {"customer": "bob", "quantity": 0, "due": "2030-01-31"}, schema=True)
        except Refused as refusal:
            print("refused:", refusal)

        for record in kraft.read("orders", schema=True):
            print("read:", record.json(Order))


if __name__ == "__main__":
    main()
