"""The metadata of an inbox's commits, written without the inbox's code."""

import json


def mark(**trouble):
    fields = {"database_id": "d", "topic_id": "t", "chosen_ms": 0, "first_offset": 0, "adopted_offset": 0}
    fields |= {"reached": 0, "trouble": trouble}
    return json.dumps({"kraft_inbox": fields}, separators=(",", ":"))
