"""A worker of the share group `q` on the topic `t` of a site."""

Q = "/share-groups/q"


async def acquire(site, **fields):
    found = (await site.http("POST", f"{Q}/records:acquire", json={"topics": ["t"], "max_records": 4, **fields}))[
        "records"
    ]
    return {(one["offset"], one["delivery_count"]): one["receipt"] for one in found}


async def acknowledge(site, **fields):
    assert (await site.http("POST", f"{Q}/records:acknowledge", json=fields))["failures"] == []
