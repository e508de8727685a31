"""The checkpoints that a backup's folder has."""


def numbers_in(folder):
    return sorted(int(path.name) for path in (folder / "checkpoints").iterdir())


async def check_all(kraft, folder):
    for number in numbers_in(folder):
        await kraft(None, "restore", folder, "--dry-run", "--checkpoint", number)
