"""The checkpoints that a backup's folder has."""

from unittest.mock import ANY


def numbers_in(folder):
    return sorted(int(path.name) for path in (folder / "checkpoints").iterdir())


async def check_all(kraft, folder):
    for number in numbers_in(folder):
        ended = await kraft(None, "restore", folder, "--dry-run", "--checkpoint", number, code=ANY)
        assert ended.code == 0 or "is intact, but incomplete" in ended.err, ended
