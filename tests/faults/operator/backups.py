"""Copies of a node's folder, and the ways in which an operator puts one back or loses a directory."""

import shutil
import signal
from pathlib import Path

from tests.faults.harness.cluster import Node
from tests.waiting import wait_until

PARTS = {"data": ("data",), "metadata": ("metadata",), "both": ("data", "metadata")}


def stop(*nodes: Node) -> None:
    """Stop the nodes as an operator does, one after the other."""
    for node in nodes:
        node.signal(signal.SIGTERM)
        wait_until(lambda node=node: not node.is_running(), f"node {node.node_id} stops when asked", timeout_s=90)


def copy(node: Node, target: Path) -> Path:
    """Copy the node's folder. A running node stands still meanwhile, as under a snapshot of its disk."""
    node.signal(signal.SIGSTOP)
    try:
        wait_until(lambda: not node.is_running() or _stands_still(node), f"node {node.node_id} stands still")
        return shutil.copytree(node.directory, target)
    finally:
        node.signal(signal.SIGCONT)


def _stands_still(node: Node) -> bool:
    threads = Path(f"/proc/{node.pid}/task").glob("*/stat")
    return all(thread.read_text().rpartition(")")[2].split()[0] == "T" for thread in threads)


def put_back(node: Node, backup: Path, *paths: str) -> None:
    """Replace these folders of the stopped node by those of the copy."""
    assert not node.is_running()
    for path in paths:
        shutil.rmtree(node.directory / path)
        shutil.copytree(backup / path, node.directory / path)


def wipe(node: Node) -> None:
    """Leave the stopped node only its settings, as on a new disk; its log stays for the checker."""
    assert not node.is_running()
    for path in set(node.directory.iterdir()) - {node.config_file, node.log_file}:
        shutil.rmtree(path) if path.is_dir() else path.unlink()
