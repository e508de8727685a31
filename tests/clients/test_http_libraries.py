"""EventSource libraries, and clients that are generated from the OpenAPI document with the manual's commands."""

import json
import re
import shlex
import shutil
import subprocess
import urllib.request
from pathlib import Path

import pytest

from tests.clients import installation
from tests.clients.installation import DRIVERS, JAVA, MissingError

pytestmark = pytest.mark.long
MANUAL = Path(__file__).parents[2] / "docs" / "guides" / "http.md"
READ = ["produced 0", "fetched ann", "consumed ann", "consumed ann", "polled ann", "acquired ann", "accepted 1"]


def installed(install):
    try:
        return install()
    except MissingError as error:
        pytest.skip(f"not here: {error}")


def run(folder, *command, timeout_s=600):
    ended = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False, timeout=timeout_s)
    assert ended.returncode == 0, ended.stdout[-3000:] + ended.stderr[-3000:]
    return ended.stdout


def arguments_in_manual(program):
    (arguments,) = re.findall(rf"`{program} ([^`]+)`", MANUAL.read_text())
    return shlex.split(arguments)


@pytest.fixture
def url(cluster, tmp_path):
    """The address of a node, whose document is saved as in the manual."""
    address = f"http://127.0.0.1:{cluster[1].port}"
    with urllib.request.urlopen(f"{address}/openapi.json", timeout=60) as response:
        (tmp_path / "kraft.json").write_bytes(response.read())
    return address


@pytest.mark.parametrize("library", ["eventsource-3", "eventsource-4", "event-source-polyfill"])
def test_event_source_library_gets_every_record_once_across_broken_connections(cluster, topics, library):
    folder = installed(installation.event_source_libraries)
    printed = run(folder, "node", "follow.mjs", library, str(cluster[1].port), topics.new(), timeout_s=60)
    assert json.loads(printed) == ["in the quiet topic", "connected", "after a record", "last"]


def test_generated_typescript_client_produces_reads_and_works_a_queue(url, topics, tmp_path):
    modules = installed(installation.typescript_generator) / "node_modules"
    (tmp_path / "node_modules").symlink_to(modules)
    shutil.copy(DRIVERS / "generated-typescript" / "use.mts", tmp_path)
    run(tmp_path, modules / ".bin" / "openapi-typescript", *arguments_in_manual("openapi-typescript"))
    run(tmp_path, modules / ".bin" / "tsc", "--strict", "--target", "es2022", "--module", "nodenext", "use.mts")
    assert run(tmp_path, "node", "use.mjs", url, topics.new()).splitlines() == READ


def test_generated_java_client_produces_reads_and_works_a_queue(url, topics, tmp_path):
    jars = {*installed(installation.java_generator).glob("lib/*.jar")}
    (generator,) = (jar for jar in jars if jar.name.startswith("openapi-generator"))
    run(tmp_path, *JAVA, "-jar", generator, *arguments_in_manual("openapi-generator"))
    class_path = ":".join(["classes", *map(str, jars - {generator})])
    sources = [*tmp_path.glob("*/src/main/java/**/*.java"), DRIVERS / "generated-java" / "Use.java"]
    quick = [f"-J{option}" for option in JAVA[1:]]
    run(tmp_path, "javac", *quick, "-nowarn", "-proc:none", "-cp", class_path, "-d", "classes", *sources)
    assert run(tmp_path, *JAVA, "-cp", class_path, "Use", url, topics.new()).splitlines() == READ
