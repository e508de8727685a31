"""A new topic setting or writing route needs a row in the suite `writers`, or a reason why it needs none."""

from api.http.access.quotas import WRITES
from api.http.routes import routes
from metadata.access.acls import Operation, ResourceType
from metadata.topic_configs import TOPIC_CONFIGS
from tests.writers.harness.states import SETTINGS_WITHOUT_STATE, STATES
from tests.writers.harness.writers import ROUTES_WITHOUT_WRITER, WRITERS


def test_every_topic_setting_has_either_a_state_or_a_reason():
    in_states = {name for state in STATES.values() for name in state.settings}
    advice = "add a state to tests/writers/harness/states.py, or say in SETTINGS_WITHOUT_STATE why it needs none"
    assert sorted([*in_states, *SETTINGS_WITHOUT_STATE]) == sorted(TOPIC_CONFIGS), advice


def test_every_writing_route_has_either_a_writer_or_a_reason():
    def may_write(route):
        needs = {(need.operation, need.resource_type) for need in route.needs}
        return route.quota is WRITES or (Operation.WRITE, ResourceType.TOPIC) in needs

    writing = [route.name or route.path for route in routes() if may_write(route)]
    in_rows = [name for writer in WRITERS.values() for name in writer.routes]
    advice = "add a writer to tests/writers/harness/writers.py, or say in ROUTES_WITHOUT_WRITER why it needs none"
    assert sorted([*in_rows, *ROUTES_WITHOUT_WRITER]) == sorted(writing), advice
