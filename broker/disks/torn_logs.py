"""Makes a partition's only replica writable again after a power failure has left a hole in its unsynced end (S18).

Recovery can't prove that the records from the hole on were never acknowledged, because the stored recovery point may be
a minute old. So they are set aside (S21), and the truncation is a log loss (G4). The controller notes the loss *before*
the log is truncated: after a crash in between, the next start finds the hole again.

A replica that has other replicas stays damaged, because those may have the records.
"""

from uuid import UUID

from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from metadata.image import Image
from wire.errors import RefusedError


class TornLogs:
    """The two steps for the torn logs of one start. Both come before the broker creates its replicas."""

    def __init__(self, broker_id: int, directories: LogDirectories) -> None:
        self._broker_id = broker_id
        self._directories = directories
        self._chosen: dict[tuple[UUID, int], int] = {}

    def choose(self, image: Image) -> list[tuple[UUID, int]]:
        """Return the partitions that will be truncated. The caller must report a log loss for each of them."""
        hole_offsets = self._directories.torn_logs()
        self._chosen = {key: offset for key, offset in hole_offsets.items() if self._is_sole(image, key)}
        return list(self._chosen)

    def truncate(self, image: Image) -> None:
        """Truncate the chosen logs, after their losses are committed. A log whose end can't be kept stays damaged."""
        chosen, self._chosen = self._chosen, {}
        for key, offset in chosen.items():
            log = self._directories.existing_log(key)
            if log is None or not self._is_sole(image, key):
                continue
            destination = self._directories.set_aside_folder("hole")
            try:
                log.truncate_to(offset, destination=destination)
            except (OSError, RefusedError) as error:
                logger().error("partition damaged: its end was not set aside", log=log.name, reason=str(error))
            else:
                log.sync_again()  # moves the recovery point, below which zeros are damage
                logger().warning("log truncated at a hole", log=log.name, offset=offset, set_aside_in=destination)
            self._directories.on_set_aside()

    def _is_sole(self, image: Image, key: tuple[UUID, int]) -> bool:
        state = image.partition(*key)
        return state is not None and state.replicas == (self._broker_id,)
