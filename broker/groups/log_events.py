"""The names of the events under which the coordinators of groups log their failures.

They have their own module, because the host needs them before it imports the shard's code.
"""

from typing import Final

from broker.coordination.shard import LogEvents

EVENTS: Final = LogEvents(
    not_served="groups not served",
    failed_loading="loading groups failed",
    lost="groups lost: offsets topic damaged",
    invalid_batch="batch of group records invalid",
    invalid_record="group record invalid",
    failed_write="group write failed",
)
