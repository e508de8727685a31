"""An empty name or query parameter never means "all". The cases come from the table of routes."""

import pytest
from aiohttp.test_utils import make_mocked_request
from msgspec import inspect

from api.http.protocol.errors import ApiError
from api.http.protocol.query import LenientQuery, fields_of, parse_query, type_of
from api.http.routes import routes
from kraft_log import Client

SELECT_NOTHING = {"after", "lastEventId", "cleanup_policy"}
"""The position before the first page or event, and a setting's value."""


@pytest.mark.ci
def test_every_text_parameter_is_refused_if_it_is_empty_or_repeated():
    kinds = {route.query for route in routes() if route.query and not issubclass(route.query, LenientQuery)}
    texts = [
        (kind, name)
        for kind in kinds
        for name, field in fields_of(kind).items()
        if isinstance(type_of(field), inspect.StrType)
    ]
    assert {"topic", "principal", "state"} <= {name for _, name in texts}
    for kind, name in texts:
        with pytest.raises(ApiError, match="given twice"):
            parse_query(kind, make_mocked_request("GET", f"/?{name}=a&{name}=b"))
        if name not in SELECT_NOTHING:
            with pytest.raises(ApiError, match=f"{name} is empty"):
                parse_query(kind, make_mocked_request("GET", f"/?{name}="))


def test_the_client_does_not_take_an_empty_subject_for_the_whole_registry():
    with Client("127.0.0.1:1") as client, pytest.raises(ValueError, match="is empty"):
        client.api.update_subject_config("", {"compatibility": "NONE"})


@pytest.mark.parametrize("name", ["user", "config_file", "ca_file"])
def test_the_client_does_not_take_an_empty_argument_for_the_default(name):
    with pytest.raises(ValueError, match=f"{name} is empty"):
        Client("127.0.0.1:1", **{name: ""})
