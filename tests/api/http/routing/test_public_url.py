"""Links have the address that a proxy announces, and such headers give no rights."""

import pytest

from tests.api.http.harness.real_groups import C, group_cluster

ANNOUNCED = {"Host": "node:1", "X-Forwarded-Proto": "https", "X-Forwarded-Host": "front", "X-Forwarded-Prefix": "/a/b/"}


@pytest.mark.parametrize(
    ("headers", "root"),
    [
        (ANNOUNCED, "https://front/a/b"),
        ({"Forwarded": 'proto=https;host="[::1]:8", proto=http;host=inner'}, "https://[::1]:8"),
        ({"X-Forwarded-Proto": "HTTPS, http", "X-Forwarded-Host": "node"}, "https://node:1"),
        ({"X-Forwarded-Proto": "javascript", "X-Forwarded-Host": "a@b", "X-Forwarded-Prefix": "//b"}, "http://node:1"),
        ({"X-Forwarded-Prefix": "/a?b", "Forwarded": '";='}, "http://node:1"),
        ({"X-Forwarded-Prefix": "/a" * 200}, "http://node:1"),
        (ANNOUNCED | {"X-Forwarded-Port": "8443, 80"}, "https://front:8443/a/b"),
        (ANNOUNCED | {"X-Forwarded-Port": "443"}, "https://front/a/b"),
        ({"X-Forwarded-Port": "443", "X-Forwarded-Host": "front:30443"}, "http://front:30443"),
        ({"X-Forwarded-Port": "8", "Host": "[::1]"}, "http://[::1]:8"),
        ({"X-Forwarded-Port": "80"}, "http://node"),
        *(({"X-Forwarded-Port": port}, "http://node:1") for port in ("0", "65536", "8/a", "")),
    ],
)
async def test_links_begin_with_the_announced_url_if_it_is_valid(api, headers, root):
    answer = await api("GET", f"{C}/topics", headers={"Host": "node:1", **headers})
    assert answer.body["metadata"]["self"].startswith(f"{root}/v3/clusters/")


async def test_the_root_links_to_the_api_the_console_and_the_documentation(api):
    paths = {"clusters": "/v3/clusters", "console": "/console", "docs": "/docs"}
    links = (await api("GET", "/", headers=ANNOUNCED)).body
    assert links == {name: {"related": f"https://front/a/b{path}"} for name, path in paths.items()}
    assert [(await api("GET", path)).status for path in paths.values()] == [200, 200, 302]


async def test_an_announced_url_passes_no_check_of_host_or_origin(api):
    assert (await api("GET", f"{C}/topics", headers=ANNOUNCED | {"Host": "foreign.example"})).status == 403
    assert (await api("POST", f"{C}/topics", json={}, headers=ANNOUNCED | {"Origin": "https://front"})).status == 403


@pytest.mark.ci
async def test_the_api_document_names_the_prefix_as_its_server(api):
    assert (await api("GET", "/openapi.json", headers=ANNOUNCED)).body["servers"] == [{"url": "/a/b"}]
    assert (await api("GET", "/openapi.json")).body["servers"] == [{"url": "/"}]


@pytest.mark.ci
async def test_an_instance_has_the_public_url_whichever_node_is_asked(tmp_path):
    default_port = {"Host": "node:1", "X-Forwarded-Port": "80"}
    async with group_cluster(tmp_path, replicas=1) as api:
        for node in (1, 2):
            answer = await api("POST", "/consumers/g", json={"name": f"i{node}"}, headers=ANNOUNCED, node=node)
            assert answer.body["base_uri"] == f"https://front/a/b/consumers/g/instances/i{node}"
            answer = await api("POST", "/consumers/g", json={"name": f"p{node}"}, headers=default_port, node=node)
            assert answer.body["base_uri"] == f"http://node/consumers/g/instances/p{node}"
