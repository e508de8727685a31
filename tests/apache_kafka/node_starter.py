"""Starts a node for each line of JSON on stdin, and prints its pid. The Java stand-in runs this program.

Imports take most of a node's start, so this process does them once, and the nodes are its forks. They fsync like all
nodes. `stay_unregistered` and `assign_principals` are the only changes to their code, for the tests that need them.
"""

import asyncio
import contextlib
import functools
import gc
import importlib
import json
import os
import pkgutil
import signal
import sys
import traceback
from pathlib import Path

from kraft_bundle.node_imports import import_node, run_node

import_node()

# ruff: noqa: E402 - the call of `import_node` comes first: it chooses between compiled modules and their sources
from api.http.routes import STAGES
from api.http.routing.route import ROUTES, new_router
from api.kafka.login.login import Login
from broker.configuration.config import ConfigError, load_config
from broker.controller.heartbeats import Heartbeats
from broker.node import Node
from wire import codec


def preload() -> None:
    """Import the modules and generate the codecs that each node would otherwise need on first use."""
    for name in ("api.http.app", "api.http.listener", "api.http.settings", "encodings.idna"):
        importlib.import_module(name)
    for package in ("api.kafka", "broker", "logstore", "metadata", "wire"):
        for module in pkgutil.walk_packages(importlib.import_module(package).__path__, f"{package}."):
            importlib.import_module(module.name)
    modules = [module for name, module in sys.modules.items() if name.startswith("wire.messages.")]
    messages = {value for module in modules for value in vars(module).values() if hasattr(value, "wire_versions")}
    for message in messages:
        if message.__name__.endswith(("Request", "Response")):
            version = message.wire_versions.last
            codec._compiled_encoder(message, version)
            codec._compiled_decoder(message, version)
            with contextlib.suppress(codec.DecodeError):
                codec.decode_request(message, memoryview(b""), version, 1)
    new_router({ROUTES: {}}, STAGES[0]())  # fills the cache of regular expressions
    gc.freeze()


@functools.cache
def is_setting(key: str) -> bool:
    """Whether a node knows the key. It refuses the keys that only Kafka's tests use, and those that they misspell."""
    try:
        load_config(None, {}, [f"{key}=1"])
    except ConfigError as error:
        return "no such setting" not in str(error)
    return True


def stay_unregistered() -> None:
    """Make this node a voter that is no broker, like Kafka's separate controller."""

    async def send_no_heartbeats(_: Heartbeats) -> None:
        await asyncio.Event().wait()

    async def ask_without_broker_epoch(node: Node, request, *, timeout_s: float):
        return await node._link.ask(request, timeout_s=timeout_s)

    Node.admin = ask_without_broker_epoch  # for automatic unclean elections
    Heartbeats.run = send_no_heartbeats


def assign_principals(principals_by_listener: dict[str, str]) -> None:
    """Give each client the principal of its listener, as the test's principal builder would."""
    initialize = Login.__init__

    def with_principal(login: Login, listener, slot, principal: str = "User:ANONYMOUS") -> None:
        initialize(login, listener, slot, principals_by_listener.get(listener.name, principal))

    Login.__init__ = with_principal


def make_super_users_users(order: dict) -> None:
    """Rename a super user such as `Group:broker` to `User:Group-broker`, because a node starts only with users."""
    super_users = order["settings"].get("super.users", "").split(";")
    renamed = {name: f"User:{name.replace(':', '-')}" for name in super_users if name and not name.startswith("User:")}
    if renamed:
        order["settings"]["super.users"] = ";".join(renamed.get(name, name) for name in super_users)
        order["principals"] = {listener: renamed.get(name, name) for listener, name in order["principals"].items()}


def run_in_fork(order: dict, config_file: Path) -> None:
    try:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(os.open(config_file.with_name("kraft.log"), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644), 1)
        os.dup2(1, 2)
        if not order["is_broker"]:
            stay_unregistered()
        if order["principals"]:
            assign_principals(order["principals"])
        os._exit(run_node(["--config", str(config_file), "--format-directory"]))
    finally:
        traceback.print_exc()
        os._exit(1)


def main() -> None:
    preload()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the stand-in would take a zombie for a running node
    for line in sys.stdin:
        order = json.loads(line)
        make_super_users_users(order)
        config_file = Path(order["folder"], "server.properties")
        config_file.parent.mkdir(parents=True, exist_ok=True)
        with config_file.open("w") as file:
            for key, value in order["settings"].items():
                print(f"{key}={value}" if is_setting(key) else f"# unknown: {key}={value}", file=file)
        if pid := os.fork():
            os.write(1, b"%d\n" % pid)
        else:
            run_in_fork(order, config_file)


if __name__ == "__main__":
    main()
