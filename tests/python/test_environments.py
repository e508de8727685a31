"""The blocking client works under gevent and without the calls that Windows lacks, and leaves no thread behind."""

import importlib.util
import subprocess
import sys
import threading

import pytest

from kraft_log import Client
from tests.cli.harness.real_cluster import SecureCluster
from tests.waiting import wait_until

UNDER_GEVENT = """
import os, sys
order, topic, *servers = sys.argv[1:]
def patch(at):
    if order == at:
        from gevent import monkey
        monkey.patch_all()
patch("first")
from kraft_log import Client
patch("after the import")
kraft = Client(*servers, timeout_s=60)
patch("after the constructor")
kraft.create_topic(topic, partitions=1, exist_ok=True)
kraft.send(topic, "early")
patch("after a send")
if order == "after a fork":  # as in a worker of `gunicorn --preload`
    if child := os.fork():
        sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    patch("after a fork")

import gevent, time
records = kraft.read(topic, follow=True)
next(records)
reader = gevent.spawn(lambda: [next(records).json() for _ in range(6)])
began_s = time.monotonic()
gevent.sleep(0.2)
print("the reader's wait blocks the others" if time.monotonic() > began_s + 4 else "cooperative")
for number in range(3):
    kraft.send(topic, number)
gevent.joinall([gevent.spawn(kraft.send, topic, number) for number in range(3, 6)], raise_error=True)
print(sorted(reader.get()))
"""
needs_gevent = pytest.mark.skipif(not importlib.util.find_spec("gevent"), reason="gevent has no wheel for this Python")


def output_of(program, *arguments, cwd=None):
    command = [sys.executable, "-c", program, *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, cwd=cwd, timeout=60, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout.splitlines()


@pytest.mark.ci
@needs_gevent
@pytest.mark.parametrize(
    "order", ["first", "after the import", "after the constructor", "after a send", "after a fork"]
)
def test_gevent_may_patch_the_standard_library_at_any_time(kraft_cluster, topic, order):
    assert output_of(UNDER_GEVENT, order, topic, kraft_cluster.http_servers) == ["cooperative", "[0, 1, 2, 3, 4, 5]"]


@needs_gevent
@pytest.mark.ci
def test_a_client_with_tls_that_was_created_before_gevents_patch_lets_other_greenlets_run(tmp_path):
    cluster = SecureCluster(tmp_path)
    cluster.run("up", "--secure", "--host", "localhost", "--any-port", "-q")
    try:
        printed = output_of(UNDER_GEVENT, "after a fork", "orders", cwd=cluster.folder)
    finally:
        cluster.run("down", "--timeout", "20")
    assert printed == ["cooperative", "[0, 1, 2, 3, 4, 5]"]


def test_the_client_needs_no_call_that_windows_lacks(kraft_cluster, topic):
    program = """
import os, select, signal, socket, sys
for module, names in {
    os: "fork register_at_fork killpg setsid getuid waitid O_NONBLOCK",
    select: "poll epoll",
    signal: "SIGKILL SIGALRM SIGCHLD SIGHUP setitimer alarm pthread_sigmask pthread_kill",
    socket: "AF_UNIX MSG_DONTWAIT",
}.items():
    for name in names.split():
        delattr(module, name)
sys.modules.update(dict.fromkeys(["fcntl", "resource", "termios", "pwd", "grp"]))
import kraft_log.testing
from kraft_log import Client
topic, servers = sys.argv[1:]
with Client(servers) as kraft:
    kraft.send(topic, "tea")
    print(next(kraft.read(topic)).text)
    with kraft.consume(topic, group=topic) as records:
        print(next(records).text)
    kraft.work(topic, lambda job: print(job.text), group=topic + "-workers", drain=True)
"""
    assert output_of(program, topic, kraft_cluster.http_servers) == ["tea"] * 3


def test_a_client_that_is_dropped_without_close_ends_its_threads(kraft_cluster, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.runtimes.blocking_runtime.IDLE_THREAD_S", 3600)
    before = set(threading.enumerate())
    client = Client(kraft_cluster.http_servers)
    client.send(topic, "tea")
    threads = {thread for thread in threading.enumerate() if thread.name == "kraft"} - before
    assert threads
    del client
    wait_until(lambda: not any(thread.is_alive() for thread in threads), "the client's threads have ended")
