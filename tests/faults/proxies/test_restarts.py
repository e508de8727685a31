"""Running clients outlast a restart of real Traefik and Caddy, with TLS and logins (P1)."""

import contextlib
import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from cli.local.ports import free_ports
from kraft_log import Client, KraftError
from tests.api.secure_cluster import Authority
from tests.faults.proxies.ledger import TIMEOUT_S, Ledger
from tests.faults.proxies.tls_port import check_forgotten_scheme
from tests.faults.transactions.workload import SMALL_INTERNAL_TOPICS
from tests.programs import skip_without
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


def traefik(folder, port, node_port, public):
    """Return the command, and the files that it loads while it listens, by what a client logs until then."""
    files = {"certFile": str(public.certificate), "keyFile": str(public.key)}
    balancer = {"servers": [{"url": f"https://127.0.0.1:{node_port}"}], "serversTransport": "nodes"}
    routes = {
        "routers": {"kraft": {"rule": "PathPrefix(`/`)", "service": "kraft", "tls": {}}},
        "services": {"kraft": {"loadBalancer": balancer}},
        "serversTransports": {"nodes": {"rootCAs": [str(folder / "security/ca.pem")]}},
    }
    (folder / "dynamic").mkdir()
    tls = {"stores": {"default": {"defaultCertificate": files}}}
    options = [f"--entryPoints.web.address=127.0.0.1:{port}", f"--providers.file.directory={folder}/dynamic"]
    options += ["--providers.providersThrottleDuration=10ms", "--global.checkNewVersion=false"]
    late_files = {
        "certificate": (folder / "dynamic/tls.yaml", json.dumps({"tls": tls})),
        "-> 404": (folder / "dynamic/routes.yaml", json.dumps({"http": routes})),
    }
    return ["traefik", *options], late_files


def caddy(folder, port, node_port, public):
    file = folder / "Caddyfile"
    file.write_text(f"""{{
        admin off
        auto_https off
    }}
    https://:{port} {{
        bind 127.0.0.1
        tls {public.certificate} {public.key}
        reverse_proxy https://127.0.0.1:{node_port} {{
            transport http {{
                tls_trusted_ca_certs {folder}/security/ca.pem
            }}
        }}
    }}
    """)
    return ["caddy", "run", "--config", file], {}


@pytest.mark.parametrize("configure", [traefik, caddy])
def test_clients_outlast_a_restart(configure, form, caplog):
    skip_without(configure.__name__)
    cluster, [port] = form(1, *SMALL_INTERNAL_TOPICS, secure=True), free_ports(1)
    folder, url = cluster.directory, f"https://127.0.0.1:{port}"
    authority = Authority(folder, "public-ca")
    caplog.set_level("DEBUG", "kraft_log")
    command, late_files = configure(folder, port, cluster[1].port, authority.certify("public"))
    login = {"user": "admin", "password": (folder / "security/admin-password").read_text().strip()}
    with contextlib.ExitStack() as stack:

        def start():
            process = stack.enter_context(subprocess.Popen(command, env={"PATH": os.environ["PATH"], "HOME": folder}))
            stack.callback(process.kill)
            return process

        def has_routes():
            with contextlib.suppress(KraftError):
                return kraft.api.list_topics()

        def load_slowly():
            for symptom, (file, text) in late_files.items():
                wait_until(lambda symptom=symptom: caplog.text.count(symptom) > 5, f"the client meets {symptom}")
                file.write_text(text)

        def waves():
            yield
            first.kill()
            first.wait()
            for file, _ in late_files.values():
                file.unlink()
            caplog.clear()
            start()
            loading = stack.enter_context(ThreadPoolExecutor()).submit(load_slowly)
            yield from range(2)
            loading.result()

        for file, text in late_files.values():
            file.write_text(text)
        first = start()
        kraft = stack.enter_context(Client(url, ca_file=authority.file, timeout_s=TIMEOUT_S, **login))
        direct = stack.enter_context(Client(cluster.servers, ca_file=folder / "security/ca.pem", **login))
        wait_until(has_routes, "the proxy has its routes")
        check_forgotten_scheme(url)
        assert Ledger(kraft, direct, "ledger").run(waves()) == {}
