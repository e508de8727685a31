"""One topic's folder of an export, in a file system or a bucket: its files, and the state that says what they cover.

    TOPIC/part-TOPICID-PARTITION-FIRSTOFFSET.EXTENSION
    TOPIC/_kraft/999999999999.state
    _kraft/TOPIC/NUMBER.state
    _kraft/TOPIC/NUMBER-RANDOM.staged

The state is outside the topic's folder, because Polars reads every file in there that is not empty. The empty *marker*
shows whether somebody has deleted that folder. To 0.15.0, which kept its states beside it, it is a newer state.

The folder decides where an export continues, and not the group, because a file and a commit can't be written in one
step. An export moves on in steps, which have rising numbers:

1. It writes the step's files under staged names.
2. It creates the step's state, which has the new positions and names the staged files. Only one run can create a
   number, so this decides whether the step has happened.
3. It checks that no state has a higher number. Otherwise it may have stalled, and reused a deleted number.
4. It moves the files to their final names. If it dies first, the next run does that.
5. It deletes all else with its number or a lower one. So the highest state is never deleted, and `_kraft` stays small.

A run that finds staged files of a step that has not happened begins with an empty step. Only then can it delete them,
because their run may be stalled, and could otherwise still create a state that names them.

Invariant (X1): a file gets its final name only through a state that follows the previous state, and never replaces a
file. No step depends on a lock, a clock, the topic's present records, or the final files of earlier steps.
"""

import contextlib
import re
import secrets
from collections.abc import Iterator, Mapping
from operator import itemgetter
from typing import Final

import msgspec

from archive.frames import decode_frame, encode_frame
from archive.store import DamagedFileError, LockedError, MissingFileError, Store, StoreError, TruncatedFileError
from cli.backups.arguments import run_with_store
from cli.records.consuming.topic_drain import Position
from cli.terminal.failure import ExitCode, Failure
from wire.record_batch import Buffer

STATE_FOLDER: Final = "_kraft"
"""pandas, pyarrow and Spark pass over names that begin with an underscore. No file in it ends like an exported file."""
PART: Final = "part-"
"""How the name of each file with records begins."""
_MARKER_NUMBER: Final = 10**12 - 1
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
    first_added: int | None = None
    """The first partition that is newer than the export's first run. 0.15.0 did not store it."""
    columns: bytes = b""
    """What the format knows about the columns of the folder's files."""


class _Step(msgspec.Struct):
    state: ExportState | None
    """None in an empty step before the first export."""
    files: dict[str, str]
    """The final name of each staged file."""
    replaced: list[str] = []
    """The files without records that are deleted once the staged files have their names."""


def file_name(topic_id: str, partition: int, first_offset: int, extension: str) -> str:
    return f"{PART}{topic_id}-{partition}-{first_offset:020}.{extension}"


class ExportFolder:
    """The folder of one topic. All methods raise Failure."""

    def __init__(self, store: Store, topic: str) -> None:
        if topic == STATE_FOLDER:
            raise Failure(f"topic {topic} can't be exported to a folder, because the state has that name")
        self.url = store.url_of(topic)
        self.state: ExportState | None = None
        """The newest state, or None if nothing was exported here."""
        self.topic = topic
        self.store = store
        self.prefix = f"{topic}/"
        self._state_prefix = f"{STATE_FOLDER}/{topic}/"
        self._inner_prefix = f"{topic}/{STATE_FOLDER}/"
        self._marker_key = _state_key(self._inner_prefix, _MARKER_NUMBER)
        self._is_marked = False
        self._number = 0
        self._staged: dict[str, str] = {}
        self._replaced: list[str] = []

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Create the folder, and refuse a second run until the block or the process ends. A bucket has no lock."""
        with contextlib.ExitStack() as held:
            try:
                held.enter_context(self.store.lock(f"{self._state_prefix}lock", label=self.url))
            except LockedError:
                raise self._other_run() from None
            except StoreError as error:
                raise Failure(str(error)) from None
            yield

    def load(self) -> None:
        """Read the newest state, finish its step if its run has died, and delete what failed runs have left."""
        run_with_store(self._load())

    def stage(self, name: str, content: Buffer, *, replaces: str | None = None) -> None:
        """Store a file, which gets the name `name` at the next `save`. That also deletes the file `replaces`."""
        staged = f"{self._number + 1:012}-{secrets.token_hex(8)}.staged"
        self._staged[staged] = name
        self._replaced += [replaces] if replaces else []
        run_with_store(self.store.put(self._state_prefix + staged, content))

    @contextlib.contextmanager
    def staging(self) -> Iterator[None]:
        """If the block fails, delete the staged files that no state can name. They may be what has filled the disk."""
        try:
            yield
        except BaseException:
            if self._staged and not self.store.has_server:  # a server that is away would delay the error
                with contextlib.suppress(Failure):  # the next run deletes them
                    run_with_store(self.store.delete([self._state_prefix + staged for staged in self._staged]))
            raise

    def save(self, state: ExportState) -> None:
        """Make `state` and the staged files count, durably and in one step."""
        if self._staged or state != self.state:
            step = _Step(state, self._staged, self._replaced)
            self._staged = {}
            self._replaced = []
            run_with_store(self._save(step))

    def has_file(self, name: str) -> bool:
        return run_with_store(self._exists(self.prefix + name))

    async def _load(self) -> None:
        store = self.store
        if not await store.honours_conditions(self._state_prefix):
            raise Failure(
                f"the server of {store.url} ignores conditional writes (If-None-Match), so records could be exported "
                "twice: upgrade the server, or export to a folder"
            )
        self._number, step, has_leftovers = await self._newest_step(self._state_prefix)
        self.state = step.state
        inner = {key async for key in store.list(self._inner_prefix)}
        if step.state is not None and self._marker_key not in inner:
            raise Failure(
                f"{self.url} was deleted or emptied, but its export has a state. To begin again, also delete "
                f"{self._state_prefix} in {store.url}. To continue with the new records, create the empty file "
                f"{self._marker_key} there",
                ExitCode.CONFLICT,
            )
        inner.discard(self._marker_key)
        if step.files or has_leftovers:
            # The dead run may not have made its state durable. If it is only stalled, this step shuts it out.
            await self._save(step)
        else:
            await self._delete_replaced(step)
        if self.state is None and inner:
            await self._adopt_inner_state()
        if self.state is None:
            await self._check_unused()
        if inner:
            await store.delete([key async for key in store.list(self._inner_prefix) if key != self._marker_key])

    async def _newest_step(self, prefix: str) -> tuple[int, _Step, bool]:
        """Return the newest state's number, what is left of its step, and whether a later step has left files."""
        number = _newest_state(await self._numbered_files(prefix))
        step = await self._read_step(_state_key(prefix, number)) if number else _Step(None, {})
        # A listing is no snapshot. Only one that begins after the state was seen is sure to have its staged files.
        present = await self._numbered_files(prefix)
        step.files = {staged: name for staged, name in step.files.items() if staged in present}
        return number, step, max(present.values(), default=0) > number

    async def _adopt_inner_state(self) -> None:
        """Take over the state that 0.15.0 has kept inside the topic's folder. The marker shuts out its runs first."""
        await self._mark()
        number, step, _ = await self._newest_step(self._inner_prefix)
        if step.files:  # as for any step that may not be durable
            key = _state_key(self._inner_prefix, number)
            await self.store.put(key, await self.store.read(key))
        for staged, name in step.files.items():
            await self._publish(self._inner_prefix + staged, self.prefix + name)
        await self._save(_Step(step.state, {}))

    async def _check_unused(self) -> None:
        async for key in self.store.list(self.prefix):
            if key.startswith(self.prefix + PART):
                raise Failure(
                    f"{self.url} has files of an export, but no state in {self._state_prefix} beside it that says what "
                    "they cover: put that folder back, or export to another folder",
                    ExitCode.CONFLICT,
                )

    async def _mark(self) -> None:
        """Write the marker once in each run, so that a rule that expires old files spares it."""
        if not self._is_marked:
            await self.store.put(self._marker_key, b"")
            self._is_marked = True

    async def _save(self, step: _Step) -> None:
        await self._mark()
        number = self._number + 1
        state_key = _state_key(self._state_prefix, number)
        if not await self.store.create(state_key, encode_frame(_KIND, step), is_secret=False):
            raise self._other_run()
        present = await self._numbered_files(self._state_prefix)
        if _newest_state(present) != number:
            raise self._other_run()
        self._number = number
        self.state = step.state
        for staged, name in sorted(step.files.items(), key=itemgetter(1)):  # the columns file first (X3)
            await self._publish(self._state_prefix + staged, self.prefix + name)
        await self._delete_replaced(step)
        outdated = {self._state_prefix + name for name, its_number in present.items() if its_number <= number}
        moved = {self._state_prefix + staged for staged in step.files}
        await self.store.delete(sorted(outdated - moved - {state_key}))

    async def _delete_replaced(self, step: _Step) -> None:
        if step.replaced:
            await self.store.delete([self.prefix + name for name in step.replaced])

    async def _publish(self, staged_key: str, key: str) -> None:
        """Move a staged file to its final name. If it is missing, another run has done that."""
        with contextlib.suppress(MissingFileError):
            if not await self._exists(key):
                await self.store.move(staged_key, key)
            elif await self.store.read(staged_key) == await self.store.read(key):
                await self.store.delete([staged_key])  # a bucket moves a file in two steps
            else:
                raise Failure(
                    f"{key} in {self.store.url} exists, although the export's state says that its records are new: "
                    "move it away, with any later files of its partition, and run this again",
                    ExitCode.CONFLICT,
                )

    async def _exists(self, key: str) -> bool:
        try:
            await self.store.read(key, 0, 1)
        except MissingFileError:
            return False
        except TruncatedFileError:
            pass
        return True

    async def _numbered_files(self, prefix: str) -> dict[str, int]:
        """Return the number of each state, staged file and temporary file, by its name."""
        names = [key.removeprefix(prefix) async for key in self.store.list(prefix) if key != self._marker_key]
        return {found[0]: int(found[1]) for found in map(_NUMBERED.fullmatch, names) if found}

    async def _read_step(self, key: str) -> _Step:
        try:
            step, _ = decode_frame(_KIND, _Step, await self.store.read(key), label=f"{key} in {self.store.url}")
        except MissingFileError:
            raise self._other_run() from None
        except DamagedFileError as error:
            raise Failure(str(error), advice="Export to another folder, with the same group") from None
        return step

    def _other_run(self) -> Failure:
        return Failure(f"another command is exporting to {self.url}: wait until it has ended", ExitCode.CONFLICT)


def _state_key(prefix: str, number: int) -> str:
    return f"{prefix}{number:012}{_STATE_SUFFIX}"


def _newest_state(numbered_files: Mapping[str, int]) -> int:
    return max((number for name, number in numbered_files.items() if name.endswith(_STATE_SUFFIX)), default=0)
