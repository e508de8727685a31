"""A record as a document of a stream of writes."""

import json


def document(text: str) -> bytes:
    return json.dumps({"value": {"type": "STRING", "data": text}}).encode()
