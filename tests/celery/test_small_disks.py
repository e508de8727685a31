"""Celery on three real nodes with small disks: finished tasks leave them, and a backlog refuses only its sender."""

import contextlib
import shutil
import subprocess
import time

import pytest
from celery import Celery
from kombu.exceptions import OperationalError

from kraft_log import Client
from tests.celery.workers import Shop, kill
from tests.cli.harness.real_cluster import Cluster
from tests.programs import skip_without
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

DISK_BYTES = 96 << 20
PADDING = "x" * 300_000
"""A task with it takes 400 kB as a record."""
OPTIONS = {"delete_finished": True}


@pytest.fixture
def cluster(tmp_path):
    skip_without("mount")
    cluster, settings = Cluster(tmp_path), ("log.dir.reserved.bytes=16MiB", "log.redo.bytes=0", "num.partitions=1")
    with contextlib.ExitStack() as stack:
        cluster.run("up", "-n", "3", "--any-port", *(f"--set={one}" for one in settings))
        cluster.run("down")
        for data in tmp_path.glob("kraft-data/node-*/data"):
            shutil.copytree(data, was := data.with_name("was"))
            if subprocess.run(
                ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", data], check=False
            ).returncode:
                pytest.skip("needs the right to mount a tmpfs")
            stack.callback(subprocess.run, ["umount", data], check=True)
            shutil.copytree(was, data, dirs_exist_ok=True)
        stack.callback(cluster.run, "down")
        cluster.run("up")
        yield cluster


def test_a_queue_passes_ten_disks_and_its_backlog_refuses_only_its_sender_until_the_workers_return(cluster, tmp_path):
    files = sorted(tmp_path.glob("kraft-data/node-*/server.properties"))
    lines = [line for file in files for line in file.read_text().splitlines() if line.startswith("http.listeners=")]
    servers = [line.rpartition("/")[2] for line in lines]
    with contextlib.ExitStack() as stack:
        app = stack.enter_context(
            Celery(broker=";".join(f"kraft://{one}/shop" for one in servers), set_as_current=False)
        )
        app.conf.broker_transport_options = OPTIONS
        shop, kraft = Shop(app, tmp_path, stack), stack.enter_context(Client(",".join(servers)))
        worker = shop.start("-l", "warning", **OPTIONS)
        count = 10 * DISK_BYTES // 400_000
        for number in range(count):
            app.send_task("relay", (f"a{number}", PADDING, 0))
            if number % 10 == 0:
                shop.wait_for(f"a{number}-0")
        shop.wait_for(f"a{count - 1}-0")
        wait_until(lambda: kraft.api.get_share_group("shop")["lag"] == 0)
        kill(worker)

        accepted = []
        with pytest.raises(OperationalError, match=r"topic shop\.celery has used up its share"):  # noqa: PT012 - any send
            for number in range(DISK_BYTES // 400_000):
                app.send_task("relay", (f"b{number}", PADDING, 1))
                accepted.append(f"b{number}")
                is_near = shutil.disk_usage(files[0].with_name("data")).free < 30 << 20
                time.sleep(0.5 * is_near)  # sleeps: the nodes measure once a second, and a share has only 5 MB
        shop.start("-l", "warning", "-Q", "other", "-n", "other", **OPTIONS)
        shop.note("other", queue="other")
        shop.wait_for("other")

        # Each of these tasks sends another one into the refused queue before it is acknowledged.
        shop.start("-l", "warning", **OPTIONS)
        shop.wait_for(*(f"{name}-{left}" for name in accepted for left in (0, 1)))

        def is_accepted():
            with contextlib.suppress(OperationalError):
                return shop.note("again")

        wait_until(is_accepted)
        shop.wait_for("again")
        assert kraft.api.get_share_group("shop")["expired_count"] == 0
