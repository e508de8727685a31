"""Schedules, schemas, topics and permissions."""

import json
from typing import Final

from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, Permission, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterAclsRequest, AlterUserRequest, SetAccessControlRequest
from tests.api.kafka.harness.rights import allow
from tests.simulation.exceptions.clients import (
    CLUSTER,
    TOPIC,
    HttpClient,
    KafkaClient,
    attempts,
    error_codes,
    fetch_request,
    pause,
    produce_request,
    text,
)
from tests.simulation.exceptions.scenarios.scenario import Scenario
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.create_acls import AclCreation, CreateAclsRequest
from wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from wire.messages.metadata import MetadataRequest

SCHEDULES: Final = f"{CLUSTER}/topics/{TOPIC}/schedules"
SECRET: Final = "secret"
RIGHT_PASSWORD: Final = "Authorization: Basic YWw6c2VjcmV0\r\n"
WRONG_PASSWORD: Final = "Authorization: Basic YWw6d3Jvbmc=\r\n"


class Schedules(Scenario):
    """Of three schedules, one is replaced and delivered, one is cancelled, and one stays."""

    async def act(self) -> None:
        name = self.name
        client = HttpClient(self.world)
        for step, key, delay_s in (("create", "x", 900), ("replace", "x", 0.2), ("add", "y", 900), ("add", "z", 900)):
            self.world.step = step
            value = name + key + step
            body = {"id": name + key, "delay_s": delay_s, "partition_id": 0, "value": text(value)}
            await client.ask("POST", SCHEDULES, body, f"Idempotency-Key: {value}\r\n")
        self.world.step = "cancel"
        await client.ask("DELETE", f"{SCHEDULES}/{name}y")
        self.exactly_once = [f"{name}xreplace"]
        self.never = [f"{name}xcreate", f"{name}yadd"]
        await pause(0.5)
        await self.check()

    async def _pending_ids(self) -> list[str]:
        schedules = (await HttpClient(self.world).ask("GET", SCHEDULES))["data"]
        return sorted(schedule["id"] for schedule in schedules if schedule["id"].startswith(self.name))

    async def check(self) -> None:
        for _ in attempts("a due schedule stays pending"):
            if f"{self.name}x" not in (pending := await self._pending_ids()):
                break
            await pause(0.5)
        self.expect(pending, [f"{self.name}z"])
        await super().check()

    async def state(self) -> object:
        return await super().state(), await self._pending_ids()


class Schemas(Scenario):
    """Registers two versions, changes the subject's level, and deletes the first version."""

    async def act(self) -> None:
        client = HttpClient(self.world)
        self._ids = []
        for count in (1, 2):
            self.world.step = f"register {count}"
            fields = [{"name": f"field{number}", "type": "int", "default": 0} for number in range(count)]
            schema = json.dumps({"type": "record", "name": self.name, "fields": fields})
            self._ids.append((await client.ask("POST", f"/subjects/{self.name}/versions", {"schema": schema}))["id"])
        self.world.step = "change"
        await client.ask("PUT", f"/config/{self.name}", {"compatibility": "FULL"})
        await client.ask("DELETE", f"/subjects/{self.name}/versions/1", expected=(404,))
        await self.check()

    async def state(self) -> object:
        client = HttpClient(self.world)
        schemas = [(await client.ask("GET", f"/schemas/ids/{schema_id}"))["schema"] for schema_id in self._ids]
        versions = await client.ask("GET", f"/subjects/{self.name}/versions")
        level = (await client.ask("GET", f"/config/{self.name}"))["compatibilityLevel"]
        return [len(json.loads(schema)["fields"]) for schema in schemas], versions, level

    async def check(self) -> None:
        self.expect(await self.state(), ([1, 2], [2], "FULL"))


class Topics(Scenario):
    """Creates, changes and deletes topics, writes to a new one, and adds an ACL."""

    sizes = (1, 3)

    @classmethod
    async def prepare_cluster(cls, world) -> None:
        await world.admin(SetAccessControlRequest(control=AccessControl.REPORT))

    async def act(self) -> None:
        name = self.name
        http = HttpClient(self.world)
        kafka = KafkaClient(self.world)
        await http.ask(
            "POST", f"{CLUSTER}/topics", {"topic_name": f"{name}1", "partitions_count": 1}, expected=(400, 409)
        )
        await http.ask("PUT", f"{CLUSTER}/topics/{name}1/configs/retention.ms", {"value": "999999999"})
        await http.ask("PATCH", f"{CLUSTER}/topics/{name}1", {"partitions_count": 2}, expected=(400,))
        creation = CreateTopicsRequest([CreatableTopic(f"{name}2", 1, -1)], 5000)
        await kafka.ask(ApiKey.CREATE_TOPICS, 7, creation, ErrorCode.TOPIC_ALREADY_EXISTS)
        await kafka.ask(ApiKey.METADATA, 12, MetadataRequest(None))
        await http.ask("DELETE", f"{CLUSTER}/topics/{name}2", expected=(404,))
        await kafka.ask(ApiKey.CREATE_ACLS, 3, CreateAclsRequest([AclCreation(2, name, 3, f"User:{name}", "*", 3, 3)]))
        await pause(0.1)

    async def state(self) -> object:
        name = self.name
        client = HttpClient(self.world)
        topics = (await client.ask("GET", f"{CLUSTER}/topics"))["data"]
        own = [(topic["topic_name"], topic["partitions_count"]) for topic in topics if topic["topic_name"][0] == name]
        retention = await client.ask("GET", f"{CLUSTER}/topics/{name}1/configs/retention.ms")
        acls = await client.ask("GET", f"{CLUSTER}/acls?principal=User:{name}")
        return own, retention["value"], len(acls["data"])

    async def check(self) -> None:
        self.expect(await self.state(), ([(f"{self.name}1", 2)], "999999999", 1))
        for partition in (0, 1):
            path = f"{CLUSTER}/topics/{self.name}1/partitions/{partition}/records"
            await HttpClient(self.world).ask("POST", path, {"value": text("first")})


class Permissions(Scenario):
    """Each request for a forbidden topic is refused, also after requests for an allowed topic."""

    @classmethod
    async def prepare_cluster(cls, world) -> None:
        await world.create_topic(SECRET)
        await KafkaClient(world, SECRET).write("hidden")
        await world.admin(AlterUserRequest(name="al", credentials=credentials_of("secret", salt=b"salt")))
        acls = [allow("ANONYMOUS", Operation.CLUSTER_ACTION, ResourceType.CLUSTER)]
        for user in ("ANONYMOUS", "al"):
            acls.append(allow(user, Operation.ALL, ResourceType.TOPIC, "*"))
            acls.append(allow(user, Operation.READ, ResourceType.TOPIC, SECRET, permission=Permission.DENY))
            acls.append(allow(user, Operation.WRITE, ResourceType.TOPIC, SECRET, permission=Permission.DENY))
        await world.admin(AlterAclsRequest(added=tuple(acls)))
        await world.admin(SetAccessControlRequest(control=AccessControl.ON))

    async def act(self) -> None:
        kafka = KafkaClient(self.world)
        http = HttpClient(self.world, RIGHT_PASSWORD)
        forbidden = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        for topic in (SECRET, TOPIC, TOPIC, TOPIC, SECRET, SECRET):
            path = f"{CLUSTER}/topics/{topic}/partitions/0/records"
            refusals = [
                bool(error_codes(await kafka.ask(ApiKey.PRODUCE, 11, produce_request(topic, "x"), forbidden))),
                bool(error_codes(await kafka.ask(ApiKey.FETCH, 12, fetch_request(topic, 0), forbidden))),
            ]
            for request in (("POST", path, {"value": text("x")}), ("GET", f"{path}?offset=0")):
                await http.ask(*request, expected=(403, 404))
                refusals.append(http.status >= 400)
            self.expect(refusals, [topic == SECRET] * 4)
        stranger = HttpClient(self.world, WRONG_PASSWORD)
        for _ in range(2):
            await stranger.ask("GET", f"{CLUSTER}/topics/{TOPIC}/partitions/0/records?offset=0", expected=(401,))
            self.expect(stranger.status, 401)

    async def check(self) -> None:
        (node,) = self.world.nodes
        self.expect(node.replica(self.world.topic_named(SECRET).topic_id, 0).log.log_end_offset, 1)


ALL: Final = (Schedules, Schemas, Topics, Permissions)
