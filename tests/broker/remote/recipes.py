"""What an operator does to a cluster of one node: copy its directories, put them back, and follow its health."""

import re
import shlex
import shutil
from unittest.mock import ANY

from tests.cli.backups.sites import records
from tests.waiting import until


async def recover_from(site, backup):
    await site.cluster.members[1].stop()
    shutil.rmtree(backup.with_name("metadata"))
    backup.rename(backup.with_name("metadata"))
    started = await site.cluster.start_node(1)
    await until(lambda: "kraft quorum recover" in " ".join(site.node.readiness()))
    await site.node.recovery.recover(lost=None, dry_run=False, timeout_s=30)
    await until(lambda: started.is_ready and not site.node.health().leaderless)


async def copy_directories(site, copy, part=""):
    await site.cluster.members[1].stop()
    shutil.copytree(site.cluster.directories[1] / part, copy)
    await site.start_again()
    return copy


async def put_back(site, copy):
    await site.cluster.members[1].stop()
    shutil.rmtree(site.cluster.directories[1])
    copy.rename(site.cluster.directories[1])
    await site.start_again()


async def write_each(site, tag, count, name="t"):
    for index in range(count):
        await site.write(records(tag, key=b"%s%d" % (tag, index)), name)


async def run_advice(kraft, site, part):
    """Run the command that health names, as it stands there."""
    await until(lambda: part in site.reasons())
    command = next(text for text in re.findall(r"`kraft ([^`]+)`", site.reasons()) if part in text)
    ended = await kraft(site, *shlex.split(command), "-y", code=ANY)
    assert ended.code == ("all that it has is restored" in ended.err), ended  # 1 for an incomplete checkpoint
    return ended
