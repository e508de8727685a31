"""The stores of the tests: a folder, and a bucket of a real SeaweedFS on 127.0.0.1 with made-up keys."""

import contextlib
import hashlib
import hmac
import http.client
import os
import random
import shutil
import subprocess
import time
import uuid

import pytest

from cli.local.ports import claim_port, is_free
from tests.waiting import wait_until

KEYS = {"AWS_ACCESS_KEY_ID": "KRAFTTESTKEYID", "AWS_SECRET_ACCESS_KEY": "made-up-secret-of-the-tests"}
STORE_KINDS = ["folder", pytest.param("s3", marks=pytest.mark.ci)]


class Seaweed:
    def __init__(self, port):
        self.port = port

    def url(self, bucket):
        return f"s3://{bucket}/a/prefix?endpoint=http://127.0.0.1:{self.port}&region=us-east-1"

    def new_bucket(self):
        """The URL of a store in a new bucket."""
        bucket = uuid.uuid4().hex
        assert self.make_bucket(bucket) == 200
        return self.url(bucket)

    def make_bucket(self, bucket):
        """The status of a PUT with AWS's signature, version 4."""
        moment = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        empty, scope = hashlib.sha256().hexdigest(), f"{moment[:8]}/us-east-1/s3/aws4_request"
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": empty, "x-amz-date": moment}
        lines, names = "".join(f"{name}:{value}\n" for name, value in headers.items()), ";".join(headers)
        request = hashlib.sha256(f"PUT\n/{bucket}\n\n{lines}\n{names}\n{empty}".encode()).hexdigest()
        key = f"AWS4{KEYS['AWS_SECRET_ACCESS_KEY']}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{moment}\n{scope}\n{request}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        credential = f"Credential={KEYS['AWS_ACCESS_KEY_ID']}/{scope}"
        headers["authorization"] = f"AWS4-HMAC-SHA256 {credential}, SignedHeaders={names}, Signature={key.hex()}"
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)) as connection:
            try:
                connection.request("PUT", f"/{bucket}", headers=headers)
                return connection.getresponse().status
            except OSError:
                return 0


def free_port_pairs(count):
    """SeaweedFS also listens 10,000 above each of its ports. All are below those that the kernel gives out."""
    ports = []
    for low in random.SystemRandom().sample(range(11_000, 19_000), 200):
        pair = (low, low + 10_000)
        if not all(map(is_free, pair)):
            continue
        if all(map(claim_port, pair)):
            ports.append(low)
        if len(ports) == count:
            break
    return ports


@contextlib.contextmanager
def running_seaweed(folder):
    weed = shutil.which("weed")
    if weed is None:
        pytest.skip("needs SeaweedFS's `weed` on PATH: micromamba create -n seaweedfs -c conda-forge seaweedfs")
    master, volume, filer, s3 = free_port_pairs(4)
    command = [
        *(weed, "server", f"-dir={folder}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"),
        *("-master.peers=none", f"-master.port={master}", f"-volume.port={volume}", f"-filer.port={filer}", "-s3"),
        *(f"-s3.port={s3}", "-s3.port.iceberg=0", "-volume.max=1000", "-master.volumeSizeLimitMB=256"),
    ]
    with (folder / "weed.log").open("wb") as log:
        process = subprocess.Popen(command, cwd=folder, env=os.environ | KEYS, stdout=log, stderr=log)
    try:
        server = Seaweed(s3)
        wait_until(lambda: server.make_bucket("first") in {200, 409}, "SeaweedFS makes a bucket", timeout_s=90)
        yield server
    finally:
        process.kill()
        process.wait()


@pytest.fixture(scope="module")
def seaweed(tmp_path_factory):
    """A server for one module only, because an idle SeaweedFS can keep half a core busy."""
    with running_seaweed(tmp_path_factory.mktemp("seaweed")) as server:
        yield server


@pytest.fixture(params=STORE_KINDS)
def store_url(request, tmp_path, monkeypatch):
    """The URL of an empty store of each kind; the keys are in the environment."""
    if request.param == "folder":
        (tmp_path / "store").mkdir()
        return str(tmp_path / "store")
    for name, value in KEYS.items():
        monkeypatch.setenv(name, value)
    return request.getfixturevalue("seaweed").new_bucket()
