"""Three real nodes, as writers and operators use them."""

import base64
import http.client
import itertools
import json
import re
import subprocess
from urllib.parse import urlsplit

from tests.cli.harness.real_cluster import KRAFT, Cluster
from tests.waiting import wait_until
from tests.writers.harness.records import FRAME, Stored
from tests.writers.harness.states import KEY_SCHEMA, TIERED, VALUE_SCHEMA

C = "/v3/clusters/-"


class Nodes(Cluster):
    """Requests go to the nodes in rotation, so that two of three writes are forwarded."""

    def start(self, count, *settings):
        options = [word for setting in settings for word in ("--set", setting)]
        nodes = json.loads(self.run("up", "-n", str(count), "--any-port", "--format", "json", *options))["nodes"]
        self.servers = [urlsplit(node["http"]).netloc for node in nodes]
        self.brokers = ",".join(node["kafka"] for node in nodes)
        self._rotation = itertools.cycle(self.servers)

    def kraft(self, *words, stdin=b""):
        """Run a command, and return its exit code and all its output."""
        command = [*KRAFT, *map(str, words)]
        ended = subprocess.run(command, input=stdin, capture_output=True, env=self.environment, check=False)
        said = (ended.stdout + ended.stderr).decode(errors="replace")
        assert "Traceback" not in said, said
        return ended.returncode, said

    def send(self, method, path, body=None, headers=(), *, server=None):
        """Return the status and the body of a response. A dict is sent as JSON."""
        if isinstance(body, dict):
            body = json.dumps(body)
            headers = {"Content-Type": "application/json", **dict(headers)}
        connection = http.client.HTTPConnection(server or next(self._rotation), timeout=90)
        try:
            connection.request(method, path, body, dict(headers))
            response = connection.getresponse()
            text = response.read()
        finally:
            connection.close()
        assert response.status != 500, text
        return response.status, text

    def post(self, path, body, headers=()):
        status, text = self.send("POST", path, body, headers)
        return status, json.loads(text or "null")

    def must(self, method, path, body=None, *, server=None):
        status, text = self.send(method, path, body, server=server)
        assert status < 300, (path, text)
        return json.loads(text or "null")

    def create(self, topic, settings):
        self._register_schemas(topic, settings)
        configs = [{"name": name, "value": str(value)} for name, value in settings.items()]
        self.must("POST", f"{C}/topics", {"topic_name": topic, "partitions_count": 1, "configs": configs})
        self._wait_for_metadata(topic)

    def recreate(self, topic, settings):
        self.must("DELETE", f"{C}/topics/{topic}")
        self.create(topic, settings)

    def alter(self, topic, settings):
        self._register_schemas(topic, settings)
        self._alter(topic, [{"name": name, "value": str(value)} for name, value in settings.items()])

    def reset(self, topic, settings):
        """Undo `alter`, except that a tiered topic stays tiered."""
        self._alter(topic, [{"name": name, "operation": "DELETE"} for name in settings if name != TIERED])

    def _alter(self, topic, changes):
        if changes:
            self.must("POST", f"{C}/topics/{topic}/configs:alter", {"data": changes})
            self._wait_for_metadata(topic)

    def _wait_for_metadata(self, topic):
        """Wait until all nodes show the same topic. One of them has made the last change, so that is the new state."""

        def view_of(server):
            status, text = self.send("GET", f"{C}/topics/{topic}", server=server)
            if status != 200:
                return None
            rows = self.must("GET", f"{C}/topics/{topic}/configs", server=server)["data"]
            return json.loads(text)["topic_id"], *((row["name"], row["value"]) for row in rows)

        wait_until(lambda: len(views := set(map(view_of, self.servers))) == 1 and None not in views, "nodes agree")

    def _register_schemas(self, topic, settings):
        for name, part in ((VALUE_SCHEMA, "value"), (KEY_SCHEMA, "key")):
            if name in settings:
                schema = {"schemaType": "JSON", "schema": '{"type":"string"}'}
                assert self.must("POST", f"/subjects/{topic}-{part}/versions", schema)["id"] == FRAME[-1]

    def read(self, topic, partition=0):
        found = []
        offset = "earliest"
        while True:
            page = self.must("GET", f"{C}/topics/{topic}/partitions/{partition}/records?offset={offset}&format=binary")
            found += map(stored_of, page["records"])
            offset = page["next_offset"]
            if offset >= page["last_stable_offset"]:
                return found

    def obstacles(self, topic):
        """Return the obstacle of each pending schedule, by its id."""
        return {row["id"]: row["obstacle"] for row in self.must("GET", f"{C}/topics/{topic}/schedules")["data"]}

    def health_about(self, name):
        """Return all reasons and notices that have this name of a topic or group, on any node."""
        healths = [json.loads(self.send("GET", f"{C}/health", server=server)[1]) for server in self.servers]
        texts = {text for health in healths for text in health["reasons"] + health["notices"]}
        return " ".join(text for text in texts if re.search(rf"{re.escape(name)}(?![\w.]|-[a-z])", text))

    def check_for_bugs(self):
        for server in self.servers:
            assert b"\nkraft_request_bugs_total 0\n" in self.send("GET", "/metrics", server=server)[1]
        for log in self.folder.glob("kraft-data/node-*/kraft.log"):
            assert "Traceback" not in log.read_text(errors="replace"), log


def stored_of(document):
    key, value = (
        None if part is None else base64.b64decode(part["data"]) for part in map(document.get, ("key", "value"))
    )
    headers = tuple((header["name"], base64.b64decode(header["value"] or "")) for header in document["headers"])
    return Stored(document["offset"], key, value, headers)
