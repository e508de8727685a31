"""The names of the events under which the registry's coordinator logs its failures.

They have their own module, because the host needs them before it imports the shard's code.
"""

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
