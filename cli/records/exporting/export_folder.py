"""One topic's folder of an export, in a file system or a bucket: its files, and the state that says what they cover.

    TOPIC/part-TOPICID-PARTITION-FIRSTOFFSET.EXTENSION
    TOPIC/_kraft/NUMBER.state
    TOPIC/_kraft/NUMBER-RANDOM.staged

The folder decides where an export continues, and not the group, because a file and a commit can't be written in one
step. An export moves on in steps, which have rising numbers:

1. It writes the step's files under staged names.
2. It creates the step's state, which has the new positions and names the staged files. Only one run can create a
   number, so this decides whether the step has happened.
3. It checks that no state has a higher number. Otherwise it may have stalled, and reused a deleted number.
4. It moves the files to their final names. If it dies first, the next run does that.
5. It deletes all else with its number or a lower one. So the highest state is never deleted, and `_kraft` stays small.

Invariant (X1): a file gets its final name only through a state that follows the previous state, and never replaces a
file. No step depends on a lock, a clock, the topic's present records, or the final files of earlier steps.
"""

import contextlib
import fcntl
import re
import secrets
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

import msgspec

from archive.folder_store import FolderStore
from archive.frames import decode_frame, encode_frame
from archive.s3_store import S3Store
from archive.store import DamagedFileError, MissingFileError, Store, StoreError, TruncatedFileError
from cli.backups.arguments import run_with_store
from cli.records.consuming.topic_drain import Position
from cli.terminal.failure import ExitCode, Failure
from wire.record_batch import Buffer

STATE_FOLDER: Final = "_kraft"
"""pandas, pyarrow and Spark pass over names that begin with an underscore. No file in it ends like an exported file."""
_KIND: Final = b"KEXP"
_NUMBERED: Final = re.compile(r"(\d{12})([.-].*)")
_STATE_SUFFIX: Final = ".state"


class ExportState(msgspec.Struct, frozen=True):
    """What the files of a folder cover."""

    cluster_id: str
    topic_id: str
    settings: dict[str, str]
    """The options that decide which records the files have, and in which form."""
    positions: dict[int, Position]
    losses: tuple[str, ...] = ()
    """What the positions have passed without exporting it, until a run has reported that."""


class _Step(msgspec.Struct):
    state: ExportState
    files: dict[str, str]
    """The final name of each staged file."""


def file_name(topic_id: str, partition: int, first_offset: int, extension: str) -> str:
    return f"part-{topic_id}-{partition}-{first_offset:020}.{extension}"


class ExportFolder:
    """The folder of one topic. All methods raise Failure."""

    def __init__(self, store: Store, topic: str) -> None:
        address, mark, query = store.url.partition("?") if isinstance(store, S3Store) else (store.url, "", "")
        self.url = f"{address}/{topic}{mark}{query}"
        self.state: ExportState | None = None
        """The newest state, or None if nothing was exported here."""
        self._store = store
        self._prefix = f"{topic}/"
        self._state_prefix = f"{topic}/{STATE_FOLDER}/"
        self._number = 0
        self._staged: dict[str, str] = {}

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Create the folder, and refuse a second run until the block or the process ends. A bucket has no lock."""
        if not isinstance(self._store, FolderStore):
            yield
            return
        path = Path(self._store.url, self._state_prefix, "lock")
        with contextlib.ExitStack() as opened:
            try:
                self._store.make_folder()
                path.parent.mkdir(parents=True, exist_ok=True)
                fcntl.flock(opened.enter_context(path.open("ab")), fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise self._other_run() from None
            except StoreError as error:
                raise Failure(str(error)) from None
            except OSError as error:
                raise Failure(f"cannot write to {self.url}: {error.strerror}") from None
            yield

    def load(self) -> None:
        """Read the newest state, and finish its step if its run has died."""
        run_with_store(self._load())

    def stage(self, name: str, content: Buffer) -> None:
        """Store a file, which gets the name `name` at the next `save`."""
        staged = f"{self._number + 1:012}-{secrets.token_hex(8)}.staged"
        run_with_store(self._store.put(self._state_prefix + staged, content))
        self._staged[staged] = name

    def save(self, state: ExportState) -> None:
        """Make `state` and the staged files count, durably and in one step."""
        if self._staged or state != self.state:
            run_with_store(self._save(state))

    async def _load(self) -> None:
        store = self._store
        if isinstance(store, S3Store) and not await store.honours_conditions(self._state_prefix):
            raise Failure(
                f"the server of {store.url} ignores conditional writes (If-None-Match), so records could be exported "
                "twice: upgrade the server, or export to a folder"
            )
        self._number = _newest_state(await self._numbered_files())
        if not self._number:
            await self._check_unused()
            return
        step = await self._read_step()
        self.state = step.state
        # A listing is no snapshot. Only one that begins after the state was seen is sure to have its staged files.
        present = await self._numbered_files()
        self._staged = {staged: name for staged, name in step.files.items() if staged in present}
        if self._staged:
            await self._save(step.state)  # the dead run may not have made its state durable

    async def _check_unused(self) -> None:
        async for key in self._store.list(self._prefix):
            if key.startswith(f"{self._prefix}part-"):
                raise Failure(
                    f"{self.url} has files of an export, but no state in {STATE_FOLDER} that says what they cover: "
                    f"put {STATE_FOLDER} back, or export to another folder",
                    ExitCode.CONFLICT,
                )

    async def _save(self, state: ExportState) -> None:
        number = self._number + 1
        if not await self._store.create(
            self._state_key(number), encode_frame(_KIND, _Step(state, self._staged)), is_secret=False
        ):
            raise self._other_run()
        present = await self._numbered_files()
        if _newest_state(present) != number:
            raise self._other_run()
        self._number = number
        self.state = state
        for staged, name in self._staged.items():
            await self._publish(self._state_prefix + staged, self._prefix + name)
        outdated = {self._state_prefix + name for name, its_number in present.items() if its_number <= number}
        moved = {self._state_prefix + staged for staged in self._staged}
        self._staged = {}
        await self._store.delete(sorted(outdated - moved - {self._state_key(number)}))

    async def _publish(self, staged_key: str, key: str) -> None:
        """Move a staged file to its final name. If it is missing, another run has done that."""
        with contextlib.suppress(MissingFileError):
            if not await self._exists(key):
                await self._store.move(staged_key, key)
            elif await self._store.read(staged_key) == await self._store.read(key):
                await self._store.delete([staged_key])  # a bucket moves a file in two steps
            else:
                raise Failure(
                    f"{key} in {self._store.url} exists, although the export's state says that its records are new: "
                    "move it away, with any later files of its partition, and run this again",
                    ExitCode.CONFLICT,
                )

    async def _exists(self, key: str) -> bool:
        try:
            await self._store.read(key, 0, 1)
        except MissingFileError:
            return False
        except TruncatedFileError:
            pass
        return True

    async def _numbered_files(self) -> dict[str, int]:
        """Return the number of each state, staged file and temporary file, by its name."""
        names = [key.removeprefix(self._state_prefix) async for key in self._store.list(self._state_prefix)]
        return {found[0]: int(found[1]) for found in map(_NUMBERED.fullmatch, names) if found}

    def _state_key(self, number: int) -> str:
        return f"{self._state_prefix}{number:012}{_STATE_SUFFIX}"

    async def _read_step(self) -> _Step:
        key = self._state_key(self._number)
        try:
            step, _ = decode_frame(_KIND, _Step, await self._store.read(key), label=f"{key} in {self._store.url}")
        except MissingFileError:
            raise self._other_run() from None
        except DamagedFileError as error:
            raise Failure(str(error), advice="Export to another folder, with the same group") from None
        return step

    def _other_run(self) -> Failure:
        return Failure(f"another command is exporting to {self.url}: wait until it has ended", ExitCode.CONFLICT)


def _newest_state(numbered_files: Mapping[str, int]) -> int:
    return max((number for name, number in numbered_files.items() if name.endswith(_STATE_SUFFIX)), default=0)
