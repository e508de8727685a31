"""Apache Kafka's own integration tests pass against Kraft, or fail as expected_failures.txt says."""

import shutil
import subprocess
from contextlib import closing

import pytest

from tests.apache_kafka.expectations import EXPECTED_FAILURES, deviation, parse_expected_failures
from tests.apache_kafka.inventory import INVENTORY, ON_LOOPBACK, inventory_of_jars, read_inventory
from tests.apache_kafka.stand_in import StandIn
from tests.clients.installation import MissingError, kafka_tests
from tests.programs import skip_without

pytestmark = pytest.mark.long
TESTS = read_inventory()
EXPECTED = parse_expected_failures(EXPECTED_FAILURES.read_text())


@pytest.fixture(scope="module")
def java_by_version():
    skip_without("unshare")
    if subprocess.run([*ON_LOOPBACK, "true"], check=False).returncode:
        pytest.skip("needs the program ip, and a user who may make namespaces with unshare")
    try:
        return {version: kafka_tests(version) for version in {test.version for test in TESTS}}
    except MissingError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="module")
def stand_in(java_by_version, tmp_path_factory):
    folder = tmp_path_factory.mktemp("jvm")
    with closing(StandIn(java_by_version, folder)) as running:
        yield running
    shutil.rmtree(folder, ignore_errors=True)


@pytest.mark.parametrize("test", TESTS, ids=str)
def test_kafka(test, stand_in, tmp_path):
    outcome = stand_in.run(test, tmp_path)
    expected = EXPECTED.get(str(test))
    if message := deviation(outcome, expected):
        pytest.fail(f"{message}\nThe logs are in {tmp_path}\n{outcome.details}", pytrace=False)
    shutil.rmtree(tmp_path)
    if expected is not None:
        pytest.xfail(f"{expected.kind}: {expected.reason}")


@pytest.mark.usefixtures("java_by_version")
def test_inventory_has_every_test_of_its_classes():
    assert INVENTORY.read_text() == inventory_of_jars(), "run python -m tests.apache_kafka.inventory"
