"""Real nodes in this process, and requests to their registry."""

import contextlib
import itertools

import pytest
import pytest_asyncio

from api.http.settings import HttpSettings
from tests.api.http.conftest import answers_are_as_declared
from tests.api.http.harness.real_groups import C, GroupApi
from tests.cli.backups.conftest import kraft
from tests.clusters import RealCluster
from tests.schemas.examples import text_of

__all__ = ["answers_are_as_declared", "kraft"]
NUMBERS = itertools.count()


class RegistryApi(GroupApi):
    @property
    def servers(self):
        return ",".join(f"127.0.0.1:{one.http.port}" for one in self.cluster.nodes if one.is_up)

    @property
    def coordinator_id(self):
        return next(
            node.broker_id for node in self.cluster.running_nodes if node.coordinators.schema_host.registry is not None
        )

    async def ok(self, method, path, **options):
        answer = await self(method, path, **options)
        assert answer.status == 200, answer
        return answer.body

    async def code(self, method, path, **options):
        """The error code of a refusal; its first digits are the status."""
        answer = await self(method, path, **options)
        assert str(answer.body["error_code"]).startswith(str(answer.status)), answer
        return answer.body["error_code"]

    async def try_register(self, subject, schema, kind="AVRO", *, node=1, headers=None, **more):
        body = {"schema": text_of(schema), "schemaType": kind, **more}
        return await self("POST", f"/subjects/{subject}/versions", json=body, node=node, headers=headers)

    async def register(self, subject, schema, kind="AVRO", **more):
        """Returns the id."""
        answer = await self.try_register(subject, schema, kind, **more)
        assert answer.status == 200, answer
        return answer.body["id"]

    async def write(self, topic, **options):
        return await self("POST", f"{C}/topics/{topic}/records", **options)

    async def decoded(self, topic, query="", **options):
        answer = await self.fetch(topic, query=f"format=schema{query}", **options)
        assert answer.status == 200, answer
        return [record["value"] for record in answer.body["records"]]


@contextlib.asynccontextmanager
async def registry_cluster(folder, size=1, *settings, **http):
    folder.mkdir(exist_ok=True)
    settings = (f"offsets.topic.replication.factor={size}", "offsets.topic.num.partitions=1", *settings)
    http = HttpSettings(leader_wait_s=20.0, unknown_topic_wait_s=0.05, **http)
    async with RealCluster(folder, size, (*settings, "transaction.state.log.num.partitions=1"), http=http) as cluster:
        yield RegistryApi(cluster)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    """Three nodes that the tests of a file share."""
    async with registry_cluster(tmp_path_factory.mktemp("registry"), 3) as made:
        yield made


@pytest.fixture
def name():
    """For a subject or a topic of this test alone."""
    return f"t{next(NUMBERS)}x"
