"""Pages of `http.allowed.origins` use the API as programs do; without the setting no page reads anything."""

import pytest

from broker.configuration.config_values import origins
from tests.api.http.conftest import quick

PAGE = "https://app.example.com"
ASKING = {"Origin": PAGE, "Access-Control-Request-Method": "POST", "Access-Control-Request-Headers": "authorization"}
TOPICS = "/v3/clusters/-/topics"


def cors_headers(answer):
    return {name for name in answer.headers if name.startswith("Access-Control-")}


async def test_without_the_setting_no_page_reads_anything(api):
    assert (await api("OPTIONS", TOPICS, headers=ASKING)).status == 403
    answer = await api("GET", TOPICS, headers={"Origin": PAGE})
    assert (answer.status, cors_headers(answer)) == (200, set())
    assert (await api("POST", TOPICS, json={"topic_name": "t"}, headers={"Origin": PAGE})).status == 403


@pytest.mark.parametrize("settings", [quick(allowed_origins=frozenset({PAGE}))], ids=[""])
class TestAnAllowedPage:
    async def test_an_allowed_page_asks_before_it_writes_and_reads_every_answer(self, api):
        asked = await api("OPTIONS", TOPICS, headers=ASKING)
        assert (asked.status, asked.headers["Access-Control-Allow-Origin"]) == (204, PAGE)
        assert "POST" in asked.headers["Access-Control-Allow-Methods"]
        assert "Authorization" in asked.headers["Access-Control-Allow-Headers"]
        for status in (201, 400):  # a refusal too: the page shows its reason
            answer = await api("POST", TOPICS, json={"topic_name": "t"}, headers={"Origin": PAGE})
            assert (answer.status, answer.headers["Access-Control-Allow-Origin"]) == (status, PAGE)
            assert "Origin" in answer.headers["Vary"]

    async def test_no_other_page_is_let_in(self, api):
        for other in ("https://app.example.com:8443", "http://app.example.com", "https://evil.example", "null"):
            assert (await api("OPTIONS", TOPICS, headers=ASKING | {"Origin": other})).status == 403
            assert (await api("POST", TOPICS, json={"topic_name": "t"}, headers={"Origin": other})).status == 403
            answer = await api("GET", TOPICS, headers={"Origin": other})
            assert (answer.status, cors_headers(answer)) == (200, set())

    async def test_an_allowed_page_does_not_reach_a_node_by_a_name_that_leads_there(self, api):
        assert (await api("OPTIONS", TOPICS, headers=ASKING | {"Host": "evil.example"})).status == 403


def test_the_setting_names_origins():
    assert origins("https://App.example.com, http://localhost:3000") == (
        "https://app.example.com",
        "http://localhost:3000",
    )
    for text in ("*", "null", "app.example.com", "https://app.example.com/", "ftp://a", ""):
        with pytest.raises(ValueError, match="origins without a path"):
            origins(text)
