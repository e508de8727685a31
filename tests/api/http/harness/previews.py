"""Builds the bodies of `changes:preview`, and reads its responses."""

C = "/v3/clusters/-"


def proposing(method, path, body=None):
    """Return the body that proposes one request, whose path is relative to the cluster."""
    change = {"method": method, "path": C + path}
    return {"changes": [change if body is None else change | {"body": body}]}


def new_settings(topic, **values):
    """Propose settings, with `_` for each dot. None resets a setting, and no topic means the defaults of all nodes."""
    data = []
    for name, value in values.items():
        action = {"operation": "DELETE"} if value is None else {"value": str(value)}
        data.append({"name": name.replace("_", "."), **action})
    path = "/broker-configs:alter" if topic is None else f"/topics/{topic}/configs:alter"
    return proposing("POST", path, {"data": data})


def count(preview, name):
    """Return the sum of the known counts with this name."""
    assert preview["invalid"] == []
    return sum(each["counts"].get(name) or 0 for each in preview["consequences"])


def sentences(preview):
    assert preview["invalid"] == []
    return " ".join(each["sentence"] for each in preview["consequences"])
