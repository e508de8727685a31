"""A disk in memory that loses power at a chosen change."""

from tests.logstore.harness.simulated_storage import SimulatedStorage


class PowerFailureError(Exception):
    pass


class FragileStorage(SimulatedStorage):
    """Loses power before the n-th change from now on."""

    changes_left = -1

    def _enter(self, operation, path):
        if operation in {"pwrite", "rename", "unlink", "fdatasync", "fsync_directory", "truncate", "open"}:
            if self.changes_left == 0:
                raise PowerFailureError
            self.changes_left -= 1
        super()._enter(operation, path)
