"""What an operator does with the nodes of a site: start one as its process would, and follow its messages."""

import asyncio
import re
import shlex
import shutil

from api.process.exit_messages import StartError
from api.process.identity_damage import check_identity_files
from api.process.node_identity import identity_of, name_metadata_directory
from broker.configuration.config import load_config
from broker.configuration.config_values import ConfigError
from broker.configuration.meta_properties import read_meta_properties
from tests.waiting import until


def write_identity_of_metadata(node):
    """Write the file that a node's process adds to the metadata directory."""
    identity = read_meta_properties(node.config.node_directory)
    name_metadata_directory(node.config, identity, node.quorum.status().directory_id)


async def start(site, *settings, node_id=1):
    """Start a node, and return the message with which it refuses, or "" once it is ready or says why it is not."""
    directories = site.cluster.directories
    own = f"node.id={node_id}", f"node.directory={directories[node_id]}"
    try:
        config, _ = load_config(None, {}, [*own, f"controller.quorum.voters={directories.voters}"])
        check_identity_files(config, may_format=False)
        identity_of(config, may_be_empty=False)
        started = await site.cluster.start_node(node_id, *settings)
    except (ConfigError, StartError) as refusal:
        return str(refusal)
    write_identity_of_metadata(started.node)
    await until(lambda: started.is_ready or started.node.reporter.standstill())
    return ""


async def run_commands(site, kraft, message):
    """Run each command that the message has between backticks."""
    for command in dict.fromkeys(re.findall("`(.*?)`", message)):
        if not command.startswith("kraft "):
            assert await (await asyncio.create_subprocess_shell(command)).wait() == 0
        elif command != "kraft status":
            await kraft(site, *shlex.split(command)[1:], "-y")


def copy_metadata(site, copy):
    """Copy the running node's metadata directory in the order of its files' names, as the manual does."""
    copy.mkdir()
    for path in sorted((site.cluster.directories[1] / "metadata").iterdir()):
        if path.is_file() and path.suffix != ".new":
            shutil.copy(path, copy)


async def restore_metadata(site, kraft, copy, *settings):
    """Put the copy in place, start the node and recover. Return what the recovery has said before it asked."""
    await site.cluster.members[1].stop()
    metadata = site.cluster.directories[1] / "metadata"
    metadata.rename(copy.with_name("metadata.damaged"))
    shutil.copytree(copy, metadata)
    assert await start(site, *settings) == ""
    await until(lambda: "kraft quorum recover" in " ".join(site.node.readiness()))
    said = (await kraft(site, "quorum", "recover", "-y")).err
    await until(lambda: site.cluster.members[1].is_ready and not site.node.health().leaderless)
    return said
