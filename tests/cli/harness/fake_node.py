"""A fake node that only reports its readiness; the setting `broker.rack` of its file selects its behaviour.

`ready` (or none), `slow` (never ready), `dies` (one line, then exit 1), `quiet` (exit 3 without a message), `stubborn`
(ignores SIGTERM), `late` (finds its port in use at the first start), `closed` (asks for a login).
"""

import json
import signal
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

settings = dict(
    line.split("=", 1) for line in Path(sys.argv[sys.argv.index("-c") + 1]).read_text().splitlines() if "=" in line
)
settings |= dict(text.split("=", 1) for text in sys.argv if "=" in text)
mode = settings.get("broker.rack", "ready").partition("@")
mode_name = mode[0] if mode[2] in ("", settings["node.id"]) else "ready"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if mode_name == "closed" and self.path.startswith("/v3/") and "Authorization" not in self.headers:
            self.send_response(401)
            self.send_header("Content-Length", "0")
            self.end_headers()
            return
        is_ready = mode_name != "slow"
        reasons = [] if is_ready else ["the metadata is not caught up"]
        version = {"version": 2, "latest_version": 2, "older_broker_ids": []}
        lists = {"data": [], "nodes": [], "voters": [{"node_id": 1}]}
        health = {"conditions": [], "fenced_brokers": [], "one_machine_partitions_count": 0}
        document = {"ready": is_ready, "reasons": reasons, "leader_id": 1, **lists, **version, **health}
        content = json.dumps(document).encode()
        self.send_response(200 if is_ready else 503)
        self.send_header("Content-Type", "application/vnd.kraft.partial+json")  # see fake_cluster.py
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_: Any) -> None:
        pass


if mode_name == "dies":
    sys.stderr.write('{"event": "starting", "level": "info"}\nkraft node: the disk is full\n')
    sys.exit(1)
if mode_name == "late" and not Path("started").exists():
    Path("started").touch()
    sys.stderr.write("kraft node: can't open the HTTP listener: Address already in use\n")
    sys.exit(1)
if mode_name == "quiet":
    sys.exit(3)
stopped = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: None if mode_name == "stubborn" else stopped.set())
server = HTTPServer(("127.0.0.1", int(settings["http.listeners"].rpartition(":")[2])), Handler)
if settings["http.listeners"].startswith("https://"):
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(settings["http.ssl.certificate"], settings["http.ssl.key"])
    server.socket = context.wrap_socket(server.socket, server_side=True)
threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
Path("metadata").mkdir(exist_ok=True)
Path("metadata", "journal").touch()
while not stopped.wait(0.02):
    pass
