"""The names under which the registry's coordinator logs its failures. The host needs them before it has a shard."""

from typing import Final

from broker.coordination.shard import LogEvents

EVENTS: Final = LogEvents(
    not_served="schemas not served",
    failed_loading="loading schemas failed",
    lost="schemas lost: their topic is damaged",
    invalid_batch="batch of schema records invalid",
    invalid_record="schema record invalid",
    failed_write="schema write failed",
)
