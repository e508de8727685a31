"""Real nodes in this process, and the command line that applies files to them."""

import asyncio
import json
import shlex
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from structlog.testing import capture_logs

from api.http.settings import HttpSettings
from broker.access.listener_security import ListenerSecurity, SaslMechanism
from cli.main import run
from tests.api.http.harness.logins import basic
from tests.api.kafka.login.logins import create_user
from tests.clusters import RealCluster


class Ended(NamedTuple):
    code: int
    out: str
    err: str


class AppliedCluster:
    def __init__(self, cluster, capfd, *, is_secure):
        self.cluster = cluster
        self.node = cluster.nodes[0].node
        self._capfd = capfd
        self._is_secure = is_secure

    async def kraft(self, line, *, user="root"):
        login = ["--user", user] if self._is_secure else []
        self._capfd.readouterr()
        code = await asyncio.to_thread(run, ["-b", self.cluster.url(""), *login, *shlex.split(line)])
        return Ended(code, *self._capfd.readouterr())

    async def do(self, *lines):
        for line in lines:
            ended = await self.kraft(line)
            assert ended.code == 0, (line, ended)

    async def apply(self, text, options="", *, user="root"):
        write("kraft.toml", text)
        return await self.kraft(f"apply kraft.toml {options}", user=user)

    async def plan(self, text, options=""):
        ended = await self.apply(text, f"--dry-run --format json {options}")
        assert ended.code in (0, 7), ended
        return json.loads(ended.out)

    async def http(self, method, path, body=None):
        headers = basic("root", "secret") if self._is_secure else {}
        async with self.cluster.client.request(method, self.cluster.url(path), json=body, headers=headers) as response:
            text = await response.text()
            assert response.status < 300, text
            return json.loads(text or "null")

    def settings(self, topic):
        return dict(self.node.image.topic(topic).configs)

    def acls(self):
        """Each ACL as a line such as `alice ALLOW READ TOPIC pay-*`."""
        return {
            f"{acl.entry.principal.removeprefix('User:')} {acl.entry.permission.name} {acl.entry.operation.name} "
            f"{acl.pattern.resource_type.name} {acl.pattern.name}{'*' * (acl.pattern.pattern_type.name == 'PREFIXED')}"
            for acl in self.node.image.access.acls
        }


def write(name, text):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text(text)


@asynccontextmanager
async def applied_cluster(folder, capfd, monkeypatch, *, name="nodes", size=1, settings=(), users=()):
    """With `users`, the cluster enforces ACLs, and `root` is its super user."""
    security = {"CLIENTS": ListenerSecurity(mechanisms=(SaslMechanism.PLAIN,))} if users else {}
    if users:
        settings = [*settings, "authorizer.class.name=kafka.Authorizer", "super.users=User:root"]
        monkeypatch.setenv("KRAFT_PASSWORD", "secret")
    settings = [*settings, "offsets.topic.num.partitions=1", "offsets.topic.replication.factor=1"]
    with capture_logs():
        async with RealCluster(folder / name, size, settings, http=HttpSettings(), security=security) as cluster:
            for user in ("root", *users) if users else ():
                await create_user(cluster.nodes[0].node, user, "secret")
            yield AppliedCluster(cluster, capfd, is_secure=bool(users))
