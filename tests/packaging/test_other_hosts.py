"""Kraft on hosts that differ from ours: Windows, an old pytest, a replaced SSLContext, a setuptools that breaks."""

import re
import shutil
import socket
import ssl
import subprocess
import sys

import pytest

from tests.api.certificate_kinds import AUTHORITY, NAMES, ROOT, Kind, issue
from tests.cli.harness.real_cluster import KRAFT, SecureCluster
from tests.packaging.wheels import PROJECT, pip, run
from tests.programs import skip_without

PYTEST = (sys.executable, "-m", "pytest", "-q", "-p", "kraft")
CONSTRAINTS = "scripts/build-constraints.txt"
TESTS_OF_AN_APPLICATION = """
from kraft_log.core.access import redirection

def test_without_kraft():
    pass

def test_with_a_cluster(request):
    cluster = request.getfixturevalue("kraft_cluster")
    assert cluster.http_servers == redirection.find_test_servers()
"""


def test_a_command_on_windows_names_wsl_in_one_line(tmp_path):
    program = "import sys; from kraft_bundle.launcher import main; sys.platform = 'win32'; main()"
    (line,) = run(sys.executable, "-c", program, "status", cwd=tmp_path, exit_code=1).splitlines()
    assert "only the Python client" in line
    assert "WSL" in line


def test_a_script_in_git_bash_names_wsl():
    assert "WSL" in run(
        "bash", "-c", "OSTYPE=msys; . scripts/environment.sh; environment run", cwd=PROJECT, exit_code=1
    )


@pytest.mark.ci
def test_the_fixture_on_windows_names_wsl_without_a_traceback(tmp_path):
    on_windows = "import types, kraft_log.testing as t; t.sys = types.SimpleNamespace(platform='win32')"
    (tmp_path / "test_app.py").write_text(on_windows + TESTS_OF_AN_APPLICATION)
    output = run(*PYTEST, cwd=tmp_path, exit_code=1, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    assert "1 failed, 1 passed" in output
    assert "in WSL" in output
    assert "testing.py" not in output


def test_a_checkout_with_autocrlf_keeps_the_line_ends_of_scripts():
    skip_without("git")
    if not (PROJECT / ".git").exists():
        pytest.skip("not applicable: this is no git checkout")
    command = ["git", "-c", "core.autocrlf=true", "cat-file", "--filters", "HEAD:scripts/cluster"]
    assert subprocess.check_output(command, cwd=PROJECT).startswith(b"#!/usr/bin/env bash\n")


@pytest.mark.long
def test_the_plugin_works_with_the_pytest_of_debian_12(tmp_path):
    old = tmp_path / "old"
    pip("install", "--no-compile", "--target", old, "pytest==7.2.1", "pluggy==1.0.0", cwd=tmp_path)
    (tmp_path / "test_app.py").write_text(TESTS_OF_AN_APPLICATION)
    command = (*PYTEST, "--assert=plain", "test_app.py")  # this pytest can't rewrite assertions in newer Pythons
    assert "2 passed" in run(*command, cwd=tmp_path, PYTHONPATH=str(old), PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")


@pytest.mark.regression
def test_a_node_and_the_command_beside_pip_system_certs_do_not_trust_the_authorities_of_the_system(tmp_path):
    public_root = issue("public", None, AUTHORITY)
    stranger = Kind([issue("admin", public_root, NAMES)], [public_root]).write(tmp_path / "stranger")
    member = Kind([issue("admin", ROOT, NAMES)], [ROOT]).write(tmp_path / "member")
    pip("install", "--no-compile", "--target", tmp_path, "truststore", cwd=tmp_path)
    (tmp_path / "sitecustomize.py").write_text("import truststore; truststore.inject_into_ssl()")  # as that package
    cluster, own_authority = SecureCluster(tmp_path), tmp_path / "kraft-data/security/ca.pem"
    cluster.environment |= {"PYTHONPATH": str(tmp_path), "SSL_CERT_FILE": str(stranger["authorities"])}
    subprocess.run([sys.executable, "-c", "import sitecustomize"], env=cluster.environment, check=True)

    def status_line(files):
        context = ssl.create_default_context(cafile=own_authority)
        context.maximum_version = ssl.TLSVersion.TLSv1_2  # so that a refusal arrives during the handshake
        context.load_cert_chain(files["certificate"], files["key"])
        plain = socket.create_connection(("localhost", cluster.nodes[0]["http_port"]), timeout=30)
        with context.wrap_socket(plain, server_hostname="localhost") as connection:
            connection.sendall(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return connection.recv(12)

    def list_topics(authorities, exit_code):
        """Run the command on a host whose system trusts the node's authority."""
        login = f"security.protocol=SASL_SSL\nsasl.username=admin\nsasl.password={cluster.password}"
        (elsewhere := tmp_path / "client").mkdir(exist_ok=True)  # beside kraft-data it would use that CA file
        (elsewhere / "client.properties").write_text(f"{login}\nssl.ca.location={authorities}")
        server = ("-b", f"https://localhost:{cluster.nodes[0]['http_port']}", "--command-config", "client.properties")
        system = {"PYTHONPATH": str(tmp_path), "SSL_CERT_FILE": str(own_authority)}
        return run(*KRAFT, "topic", "list", *server, cwd=elsewhere, exit_code=exit_code, **system)

    settings = ("--set", "http.ssl.client.auth=requested", "--set", f"http.ssl.authorities={member['authorities']}")
    cluster.run("up", "--secure", "--host", "localhost", "--any-port", *settings)
    try:
        assert status_line(member) == b"HTTP/1.1 200"
        with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
            status_line(stranger)
        list_topics(own_authority, 0)
        assert "not trusted" in list_topics(stranger["authorities"], 1)
    finally:
        cluster.run("down")


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("release", ["pip==25.2", "pip"], ids=["old pip", "newest pip"])
def test_the_scripts_build_pysyncobj_although_the_newest_setuptools_is_broken(tmp_path, release):
    checkout, index = tmp_path / "a checkout", tmp_path / "index"
    (checkout / "scripts").mkdir(parents=True)
    for name in ("scripts/environment.sh", CONSTRAINTS):
        shutil.copy(PROJECT / name, checkout / name)
    pip("install", "--no-compile", "--target", tmp_path, release, cwd=checkout)
    download = (sys.executable, "-m", "pip", "download", "-d", index, "setuptools", "wheel", "pysyncobj==0.3.17")
    known = ("bash", "-c", '. scripts/environment.sh; with_known_setuptools "$@"', "-")
    run(*known, *download, cwd=checkout)
    (index / "setuptools-999-py3-none-any.whl").touch()
    build = (sys.executable, tmp_path / "pip", "wheel", "--use-pep517", "--no-cache-dir", "--no-index", "-f", index)
    assert "setuptools-999" in run(*build, "pysyncobj", cwd=checkout, exit_code=1)
    assert "Successfully built" in run(*known, *build, "pysyncobj", cwd=checkout)


def test_the_manual_gives_the_constraint_that_the_scripts_use():
    constraint = (PROJECT / CONSTRAINTS).read_text().splitlines()[-1]
    assert set(re.findall(r"'(setuptools.*)'", (PROJECT / "docs/start/install.md").read_text())) == {constraint}
