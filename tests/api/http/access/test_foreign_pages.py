"""A foreign web page, open in a browser that reaches the node, can neither write to it nor read from it."""

import re

import pytest

from api.http.routes import routes
from tests.api.http.conftest import quick

FOREIGN = {"Origin": "https://evil.example", "Sec-Fetch-Site": "cross-site"}
"""What a browser adds, whatever the page's script wants."""


def name_of(route):
    return f"{route.method} {route.path}"


def path_of(route):
    """A path of the route, about things that do not exist."""
    return re.sub(r"\{(\w+)\}", lambda name: {"cluster_id": "-"}.get(name[1], "7"), route.path)


def is_refused(answer, *, names="http.allowed.hosts"):
    return answer.status == 403 and answer.body["error_code"] == 403 and names in answer.body["message"]


CLOSED_ROUTES = [route for route in routes() if not route.is_open]
WRITES = [route for route in routes() if route.is_write]


@pytest.mark.ci
async def test_a_foreign_page_changes_nothing(api):
    """Each header alone is enough: old browsers send no `Sec-Fetch-Site`, and a GET has no `Origin`."""
    for route in WRITES:
        method, path = route.method, path_of(route)
        for name, value in FOREIGN.items():
            assert is_refused(await api(method, path, headers={name: value})), (name_of(route), name)
        if method == "GET":
            assert (await api("HEAD", path, headers=FOREIGN)).status == 403, name_of(route)


@pytest.mark.ci
async def test_a_page_whose_name_was_rebound_to_this_node_does_not_reach_it(api):
    """To the browser it is the node's own page: the origin is the same, and only `Host` shows the name."""
    for route in CLOSED_ROUTES:
        headers = {"Host": "evil.example:8082", "Origin": "http://evil.example:8082", "Sec-Fetch-Site": "same-origin"}
        assert is_refused(await api(route.method, path_of(route), headers=headers)), name_of(route)


@pytest.mark.ci
async def test_load_balancers_may_ask_for_liveness_under_any_name(api):
    """These routes say nothing about the cluster."""
    opened = [route.path for route in routes() if route.is_open]
    console = ["/console/operations.js", "/console", "/docs", "/console/{path:.+}", "/console/manual/{path:.+}"]
    assert set(opened) == {"/healthz", "/readyz", "/caughtupz", "/openapi.json", *console}
    for path in opened:
        file = "README.md" if "/manual/" in path else "main.js"
        answer = await api("GET", path.replace("{path:.+}", file), headers={"Host": "www.example.com"})
        assert answer.status == (302 if path == "/docs" else 200)


@pytest.mark.ci
async def test_clients_without_a_browser_are_let_in(api):
    for route in routes():
        answer = await api(route.method, path_of(route), params={"timeout": "1"})
        assert answer.status != 403, (name_of(route), answer)


def test_only_reading_methods_count_as_reads():
    """A GET that moves a consumer's position is a write; a new route with another method is one by itself."""
    reads = {route.method for route in routes() if not route.is_write}
    assert reads == {"GET"}
    assert [name_of(route) for route in routes() if route.is_write and route.method == "GET"] == [
        "GET /consumers/{group}/instances/{instance}/records"
    ]


async def create(api, **headers):
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return await api("POST", "/v3/clusters/-/topics", json={"topic_name": "t"}, headers=named)


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "null"},
        {"Origin": "null", "Sec_Fetch_Site": "cross-site"},
        {"Origin": "http://127.0.0.1:3000", "Sec_Fetch_Site": "same-site"},
        {"Sec_Fetch_Site": "same-site"},
        {"Origin": "chrome-extension://abcdef", "Sec_Fetch_Site": "none"},
        {"Origin": "http://127.0.0.1"},
        {"Origin": ""},
    ],
    ids=str,
)
async def test_pages_that_hide_their_origin_or_lie_beside_the_node_are_foreign(api, headers):
    assert is_refused(await create(api, **headers))


@pytest.mark.parametrize(
    "headers",
    [
        {"Sec_Fetch_Site": "none"},
        {"Sec_Fetch_Site": "same-origin"},
        {"Origin": "null", "Sec_Fetch_Site": "same-origin"},  # its own page with `Referrer-Policy: no-referrer`
        {"Origin": "http://LOCALHOST:8082", "Host": "localhost:8082"},
        {"Origin": "https://kraft", "Host": "kraft"},  # a proxy ended TLS
    ],
    ids=str,
)
async def test_pages_of_the_node_itself_may_write(api, headers):
    assert (await create(api, **headers)).status == 201


@pytest.mark.parametrize(
    "host",
    [
        "127.0.0.1", "127.1:8082", "10.1.2.3:80", "[::1]:8082", "[fe80::1%25eth0]", "localhost:1", "LOCALHOST.",
        "kraft", "kraft-1:8082", "api.localhost", "nas.local", "kraft.default.svc", "kraft.default.svc.cluster.local",
        "kraft.lan", "host.docker.internal", "a.home.arpa",
    ],
)  # fmt: skip
async def test_addresses_and_names_in_private_networks_need_no_setting(api, host):
    assert (await api("GET", "/v3/clusters", headers={"Host": host})).status == 200


@pytest.mark.parametrize(
    "host", ["evil.example", "Evil.Example.:80", "localhost.evil.example", "127.0.0.1.evil.example", "evil.notlocal"]
)
async def test_other_names_are_refused(api, host):
    answer = await api("GET", "/v3/clusters", headers={"Host": host})
    assert is_refused(answer)


@pytest.mark.parametrize(
    "settings",
    [quick(allowed_hosts=frozenset({"kafka.example.com"}), own_hosts=frozenset({"node1.example.com"}))],
    ids=[""],
)
class TestASetting:
    async def test_the_setting_names_more_hosts_and_their_pages(self, api):
        answer = await api("GET", "/v3/clusters", headers={"Host": "Kafka.example.com:8082"})
        assert answer.status == 200
        proxied = {"Host": "10.1.2.3:8082", "Origin": "https://kafka.example.com", "Sec_Fetch_Site": "cross-site"}
        assert (await create(api, **proxied)).status == 201

    async def test_the_setting_is_not_needed_for_the_configured_names(self, api):
        assert (await api("GET", "/v3/clusters", headers={"Host": "node1.example.com"})).status == 200
        assert is_refused(await create(api, Origin="http://node1.example.com:3000"))


async def test_the_advertised_names_of_all_nodes_are_known(api):
    """Links and forwarded requests name other nodes."""
    api.cluster._register(9, 8082, host="node2.example.com")
    assert (await api("GET", "/v3/clusters", headers={"Host": "node2.example.com:1"})).status == 200
