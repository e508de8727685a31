"""The command line in this process, against a node in another process, so that stdout has nothing but the file."""

import importlib
import io
import itertools
import json
import sys

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from cli.main import run
from kraft_log.testing import cluster
from tests.cli.conftest import Ended
from tests.clients.installation import MissingError, spark_packages
from tests.schemas.examples import text_of

LABELS = ("topic_name", "partitions_count", "key_schema_id", "key_schema", "value_schema")
NUMBERS = itertools.count()


class Site:
    def __init__(self, node, client, folder, capture, monkeypatch):
        self.node = node
        self.client = client
        self.folder = folder
        self._capture = capture
        self._monkeypatch = monkeypatch

    def kraft(self, *arguments, stdin=b"", code=0):
        """Run a command, and check its exit code. `out` is bytes."""
        source = self.folder / "stdin"
        source.write_bytes(stdin)
        with source.open() as opened:
            self._monkeypatch.setattr(sys, "stdin", opened)
            ended = run(["-b", self.node.http_servers, *map(str, arguments)])
        sys.stdout.flush()
        out, err = self._capture.readouterr()
        assert ended == code, err.decode()
        return Ended(ended, out, err.decode())

    def topic(self, partitions=1):
        name = f"t{next(NUMBERS)}"
        self.client.create_topic(name, partitions=partitions)
        return name

    def register(self, subject, schema, kind="AVRO"):
        """Register a schema, whatever the subject's other versions are, and return its id."""
        return self.client.api.register_schema(subject, {"schema": text_of(schema), "schemaType": kind})["id"]

    def write_json(self, topic, values, *options):
        """Write values with the topic's latest schema."""
        self.kraft("produce", topic, "--schema", *options, stdin="\n".join(map(json.dumps, values)).encode())

    def export(self, *topics):
        return self.kraft("consume", *topics, "--from-beginning", "--format", "parquet")

    def table(self, *topics):
        return pq.read_table(pa.BufferReader(self.export(*topics).out))

    def load(self, topic, content, *options, code=0):
        """Import a file, or a dict of columns."""
        stdin = content if isinstance(content, bytes) else file_of(content)
        return self.kraft("produce", topic, "--input", "parquet", *options, stdin=stdin, code=code)

    def records(self, topic, *options):
        """Return the records as the documents of `--format ndjson`, without what is not stored."""
        printed = self.kraft("consume", topic, "--from-beginning", "--format", "ndjson", *options).out
        documents = [json.loads(line) | dict.fromkeys(LABELS) for line in printed.splitlines()]
        return sorted(documents, key=lambda document: (document["partition_id"], document["offset"]))

    def values(self, topic):
        return [record["value"] for record in self.records(topic, "--decode", "--json-values")]


def file_of(columns, **options):
    file = io.BytesIO()
    pq.write_table(pa.table(columns), file, **options)
    return file.getvalue()


@pytest.fixture(scope="package")
def node():
    with cluster() as made:
        with made.client() as client:
            client.api.update_global_config({"compatibility": "NONE"})
        yield made


@pytest.fixture(scope="module")
def spark():
    """A session of Spark. Afterwards its JVM has ended, and other tests do not find `pyspark`."""
    try:
        packages = spark_packages()
    except MissingError as error:
        pytest.skip(str(error))
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(packages)
        patch.setenv("SPARK_HOME", str(packages / "pyspark"))
        patch.setenv("SPARK_LOCAL_IP", "127.0.0.1")
        builder = importlib.import_module("pyspark.sql").SparkSession.builder
        with builder.master("local[1]").config("spark.ui.enabled", "false").getOrCreate() as session:
            gateway = session.sparkContext._gateway
            yield session
    gateway.shutdown()
    gateway.proc.stdin.close()  # the JVM ends with its input
    gateway.proc.wait(60)
    for name in [name for name in sys.modules if name.partition(".")[0] == "pyspark"]:
        del sys.modules[name]


@pytest.fixture
def site(node, away, capfdbinary, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(away))
    with node.client() as client:
        yield Site(node, client, away, capfdbinary, monkeypatch)
