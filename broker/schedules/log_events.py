"""The names under which the coordinators of schedules log their failures."""

from typing import Final

from broker.coordination.shard import LogEvents

EVENTS: Final = LogEvents(
    not_served="schedules not served",
    failed_loading="loading schedules failed",
    lost="schedules lost: their topic is damaged",
    invalid_batch="batch of schedule records invalid",
    invalid_record="schedule record invalid",
    failed_write="schedule write failed",
)
