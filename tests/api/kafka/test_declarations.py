"""Each API is declared at its handler, and a handler without a declaration is never served."""

import pytest

from api.kafka import registry
from api.kafka.declaration import kafka_api
from api.kafka.groups import heartbeat
from api.kafka.order.request_scope import one_group
from api.kafka.registry import HANDLERS, ServedApis, load_api
from api.kafka.rights.needs import nothing
from wire.messages import ApiKey


def test_only_the_apis_of_a_login_and_those_that_refuse_everything_need_no_permission():
    unguarded = {key for key in HANDLERS if load_api(key).needs is nothing}
    of_tokens = {key for key in ApiKey if key.name.endswith("_DELEGATION_TOKEN")}
    assert unguarded == {ApiKey.API_VERSIONS, ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE, *of_tokens}


def test_a_handler_without_a_declaration_is_never_served(monkeypatch):
    monkeypatch.setattr(heartbeat, "handle", lambda *_: None)
    apis = ServedApis(HANDLERS)
    for _ in range(2):
        with pytest.raises(TypeError, match="HEARTBEAT declares no permissions"):
            apis[ApiKey.HEARTBEAT.value]


def test_a_client_gets_no_other_api_than_those_of_its_table():
    assert registry.SERVED[ApiKey.HEARTBEAT.value] is heartbeat.handle
    assert registry.SERVED_TO_LOG_IN[ApiKey.FETCH.value] is None


def test_an_api_uses_its_scope_in_one_way():
    with pytest.raises(AssertionError, match="only one of"):
        kafka_api(needs=nothing, reads=one_group, changes=one_group)
