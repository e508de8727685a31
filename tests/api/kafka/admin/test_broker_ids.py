"""The name of a broker's config resource is a number in the range of ids, however it is padded."""

import pytest

from api.kafka.admin.configs.config_resources import broker_id_of
from wire.errors import RefusedError


@pytest.mark.parametrize("name", ["0" * 11 + "9" * 11, "0" * 5000])
def test_leading_zeros_do_not_hide_the_rest_of_a_name(name):
    with pytest.raises(RefusedError, match="must be an integer"):
        broker_id_of(name)
