"""The header with which a user logs in."""

import aiohttp


def basic(user, password=None):
    return {"Authorization": aiohttp.encode_basic_auth(user, password or user)}
