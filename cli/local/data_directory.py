"""The folder of a cluster on this machine: `cluster.json`, and a folder for each node.

Beside `kraft-data/cluster.json`, each folder such as `kraft-data/node-1/` has server.properties, kraft.log, pid,
meta.properties, metadata/ and data/. A secure cluster also has `kraft-data/security/`, with its certificate authority
and the administrator's password. `kraft-data/remote/` is the default store for topics with `remote.storage.enable`.

A lock on the folder lets only one `up`, `down` or `purge` run at a time.
"""

import fcntl
import json
import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from broker.configuration.config_file import read_config_file, read_text, with_lines
from broker.configuration.config_values import ConfigError, format_endpoint, listeners, split_list
from cli.local.git_ignore import remove_if_unused
from cli.terminal.failure import ExitCode, Failure
from kraft_log.core.access import local_cluster
from runtime.system.durable_files import make_folder, write_settings

FORMAT_VERSION: Final = 1
HOST: Final = local_cluster.HOST
STORED_FIELDS: Final = ("node_id", "http_port", "kafka_port", "peer_port", "is_voter")
STORE_FOLDER: Final = "remote"
ADMIN: Final = local_cluster.ADMIN


@dataclass(frozen=True, slots=True)
class LocalNode:
    """One node of a local cluster, with its ports."""

    node_id: int
    http_port: int
    kafka_port: int
    peer_port: int
    is_voter: bool
    """Whether `controller.quorum.voters` lists this node. Only the running cluster knows the actual voters."""
    directory: Path
    host: str = HOST
    """The name or address at which clients and other nodes reach this node."""
    is_secure: bool = False
    """Whether the node belongs to a secure cluster, with TLS and logins as `kraft up --secure` sets them up."""
    trusted_file: Path | None = None
    """The file of certificates that a client of the node's HTTPS listener trusts. None if the node has plain HTTP."""

    @property
    def config_file(self) -> Path:
        return self.directory / "server.properties"

    @property
    def log_file(self) -> Path:
        return self.directory / "kraft.log"

    @property
    def pid_file(self) -> Path:
        return self.directory / "pid"

    def count_local_nodes(self) -> int:
        """Return how many nodes of this local cluster share the machine, whether they run now or not."""
        return len(list(self.directory.parent.glob(f"node-*/{self.config_file.name}")))

    def reached_by(self, host: str) -> "LocalNode":
        """Return a copy of this node that is marked as secure, and that others reach at `host`."""
        return replace(self, host=host, is_secure=True, trusted_file=self.authority_file)

    @property
    def certificate_file(self) -> Path:
        """The file with a secure node's certificate, followed by the certificate of its authority."""
        return self.directory / "certificate.pem"

    @property
    def key_file(self) -> Path:
        return self.directory / "certificate.key"

    @property
    def authority_file(self) -> Path:
        return self.directory / "ca.pem"

    @property
    def first_user_file(self) -> Path:
        """The file from which the node creates the cluster's first user. The node deletes it when that user exists."""
        return self.directory / "first-user.json"

    @property
    def formation_users_file(self) -> Path:
        """The file that exists until the node has created the users of `first.users.directory` and of JAAS."""
        return self.directory / "formation-users.json"

    @property
    def http_url(self) -> str:
        return f"{self.http_scheme}://{self._url_host}:{self.http_port}"

    @property
    def http_scheme(self) -> str:
        return "http" if self.trusted_file is None else "https"

    @property
    def kafka(self) -> str:
        return f"{self._url_host}:{self.kafka_port}"

    @property
    def peer(self) -> str:
        return f"{self._url_host}:{self.peer_port}"

    @property
    def _url_host(self) -> str:
        return f"[{self.host}]" if ":" in self.host else self.host

    @property
    def bind_host(self) -> str:
        """The address on which the node listens: loopback, or "" for all addresses if other machines must reach it."""
        return HOST if self.host == HOST else ""


@dataclass(frozen=True, slots=True)
class SecureAccess:
    """How clients reach a secure cluster."""

    host: str
    """The name or address at which other machines reach this machine. With 127.0.0.1 they can't reach the nodes."""
    names: tuple[str, ...] = ()
    """The names and addresses from `--host`. Without any, `host` is updated when the machine's address changes."""


@dataclass(frozen=True, slots=True)
class LocalCluster:
    """The content of `cluster.json`."""

    cluster_id: str
    directory: Path
    nodes: tuple[LocalNode, ...]
    is_new: bool = False
    """Whether the cluster has never started successfully, so that no client knows its ports yet."""
    secure: SecureAccess | None = None
    """The addresses of a secure cluster. None for an open cluster, whose nodes use no TLS and serve every client."""
    adding: tuple[int, ...] = ()
    """The ids of the nodes that a `kraft up --add` has begun to add and has not finished with."""

    @property
    def may_change_ports(self) -> bool:
        return self.is_new or not any((node.directory / "metadata").exists() for node in self.nodes)

    @property
    def security_directory(self) -> Path:
        return self.directory / "security"

    @property
    def authority_file(self) -> Path:
        """The certificate that clients trust."""
        return self.directory / local_cluster.AUTHORITY_FILE

    @property
    def authority_key_file(self) -> Path:
        """The file with the authority's private key. Any machine that has this key can impersonate any node."""
        return self.security_directory / "ca.key"

    @property
    def password_file(self) -> Path:
        """The password of `ADMIN`."""
        return self.directory / local_cluster.PASSWORD_FILE

    def reached_by(self, secure: SecureAccess) -> "LocalCluster":
        """Return a copy of this cluster that is marked as secure, with all nodes at the address `secure.host`."""
        nodes = tuple(node.reached_by(secure.host) for node in self.nodes)
        return replace(self, nodes=nodes, secure=secure)


def read_cluster(directory: Path) -> LocalCluster | None:
    """Read the cluster in this folder, with absolute paths. Return None if the folder has no `cluster.json`."""
    path = directory / "cluster.json"
    try:
        document: Any = json.loads(path.read_text(encoding="utf-8"))
        if document["format_version"] != FORMAT_VERSION:
            raise Failure(f"{path} was written by another release of kraft (format {document['format_version']})")
        folder = directory.resolve()
        nodes = tuple(LocalNode(**entry, directory=folder / f"node-{entry['node_id']}") for entry in document["nodes"])
        cluster = LocalCluster(document["cluster_id"], folder, nodes, document.get("is_new", False))
        cluster = replace(cluster, adding=tuple(document.get("adding", ())))
        if (secure := document.get("secure")) is not None:
            return cluster.reached_by(SecureAccess(secure["host"], tuple(secure["names"])))
        nodes = tuple(replace(node, trusted_file=local_cluster.own_certificate(node.directory)) for node in nodes)
        return replace(cluster, nodes=nodes)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        hint = "; the cluster is another user's: name it with -b" if isinstance(error, PermissionError) else ""
        raise Failure(f"{path}: {error.strerror}{hint}", ExitCode.DENIED) from None
    except (ValueError, KeyError, TypeError):
        raise Failure(f"{path} is damaged; restore it from the ports in each node's server.properties") from None


def _stated(node: LocalNode) -> dict[str, str] | None:
    """Return the settings in the node's file, or None if it can't be read.

    The node itself reports that error when it starts.
    """
    try:
        return {setting.key: setting.value for setting in read_config_file(node.config_file)}
    except ConfigError:
        return None


def kafka_address(node: LocalNode) -> str | None:
    """Return the address for Kafka clients that the node's file gives, or None if it has no listener for them."""
    found = _stated(node) or {}
    try:
        own = listeners()(found["listeners"])
        public = listeners()(found["advertised.listeners"]) if "advertised.listeners" in found else ()
    except (KeyError, ValueError):
        return node.kafka
    of_controllers = split_list(found.get("controller.listener.names", "").upper())
    of_brokers = found.get("inter.broker.listener.name", "").upper()
    usable = [listener for listener in own if listener.name.upper() not in of_controllers]
    if not usable:
        return None
    # Prefer a listener that is not the one for traffic between brokers.
    chosen = min(usable, key=lambda listener: listener.name.upper() == of_brokers)
    chosen = next((listener for listener in public if listener.name.upper() == chosen.name.upper()), chosen)
    return format_endpoint(chosen.host or node.host, chosen.port)


def require_cluster(directory: Path) -> LocalCluster:
    """The cluster in this folder; raises Failure if there is none."""
    if (cluster := read_cluster(directory)) is None:
        raise Failure(
            f"no cluster in {display_path(directory)}: start one with `kraft up`, or name its folder with --data-dir",
            ExitCode.NOT_FOUND,
        )
    return cluster


def nodes_of(cluster: LocalCluster, node_ids: Sequence[int]) -> list[LocalNode]:
    """Return the nodes with these ids, or all nodes if `node_ids` is empty. Raise Failure for an unknown id."""
    by_id = {node.node_id: node for node in cluster.nodes}
    for node_id in node_ids:
        if node_id not in by_id:
            known = ", ".join(map(str, by_id))
            raise Failure(
                f"{display_path(cluster.directory)} has no node {node_id}: it has {known}", ExitCode.NOT_FOUND
            )
    return [by_id[node_id] for node_id in dict.fromkeys(node_ids)] or list(cluster.nodes)


def write_cluster(cluster: LocalCluster) -> None:
    """Replace `cluster.json` atomically and durably."""
    nodes = [{name: getattr(node, name) for name in STORED_FIELDS} for node in cluster.nodes]
    document = {"format_version": FORMAT_VERSION, "cluster_id": cluster.cluster_id, "nodes": nodes}
    document |= {"is_new": True} if cluster.is_new else {}
    document |= {"adding": cluster.adding} if cluster.adding else {}
    if cluster.secure is not None:
        document["secure"] = {"host": cluster.secure.host, "names": cluster.secure.names}
    write_settings(cluster.directory / "cluster.json", json.dumps(document, indent=2) + "\n")


def add_kafka_listener(node: LocalNode) -> None:
    """Add the setting `listeners` to the node's file if the file does not have that setting."""
    found = _stated(node)
    if found is not None and "listeners" not in found:
        text = with_lines(read_text(node.config_file), [f"listeners=PLAINTEXT://{node.kafka}"])
        write_settings(node.config_file, text)


@contextmanager
def exclusive(directory: Path) -> Iterator[None]:
    """Lock the folder for the block, so that only one `up`, `down` or `purge` runs. Raise Failure if it is locked.

    The operating system releases the lock if the process dies.
    """
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    except BlockingIOError:
        raise Failure(
            f"another kraft up, down or purge is running on {display_path(directory)}; retry when it has finished",
            ExitCode.CONFLICT,
        ) from None
    finally:
        os.close(descriptor)


def delete_node(cluster: LocalCluster, node: LocalNode) -> LocalCluster:
    """Remove a stopped node and its folder; returns the cluster without it."""
    left = replace(
        cluster,
        nodes=tuple(other for other in cluster.nodes if other.node_id != node.node_id),
        adding=tuple(node_id for node_id in cluster.adding if node_id != node.node_id),
    )
    write_cluster(left)
    if node.directory.exists():
        shutil.rmtree(node.directory)
    return left


def delete_cluster(cluster: LocalCluster, *, keep_folder: bool = False) -> list[str]:
    """Delete the cluster's files. Delete the folder too if it is empty afterwards, unless `keep_folder` is set.

    Nothing outside the folder is deleted. Return a notice for each place outside where `kraft up` has left records.
    """
    outside = [path for _, paths in split_directories(cluster) for path in paths]
    for node in cluster.nodes:
        if node.directory.exists():
            shutil.rmtree(node.directory)
    store = cluster.directory / STORE_FOLDER
    has_own_store = store.is_dir() and not store.is_symlink()
    if has_own_store:
        shutil.rmtree(store)
    if cluster.secure is not None and cluster.security_directory.exists():
        shutil.rmtree(cluster.security_directory)
    # This file goes last, so that an interrupted purge can be run again.
    (cluster.directory / "cluster.json").unlink()
    if not keep_folder:
        remove_if_unused(cluster.directory)
    return [f"{path} still has records of the deleted cluster, because it is outside its folder" for path in outside]


def split_directories(cluster: LocalCluster) -> Iterator[tuple[str, list[Path]]]:
    """For each node whose `log.dirs` an earlier release has split, yield its warning and its folders outside."""
    if "," not in str(cluster.directory):
        return
    from broker.configuration.config import load_config  # noqa: PLC0415 - slow to import

    for node in cluster.nodes:
        with suppress(ConfigError):  # the node reports it when it starts
            config, _ = load_config(node.config_file, {}, ())
            outside = [path for path in config.log_directories if not path.is_relative_to(cluster.directory)]
            yield from ((warning, outside) for warning in config.split_warnings)


def create_directory(directory: Path) -> bool:
    """Create the folder and return True, or return False if it already exists. Raise Failure if it can't be created."""
    try:
        if directory.is_dir():
            return False
        make_folder(directory)
    except FileExistsError:
        raise Failure(f"{display_path(directory)} is a file; name a folder with --data-dir") from None
    except OSError as error:
        raise Failure(f"{display_path(directory)} can't be created: {error.strerror}", ExitCode.DENIED) from None
    return True


def require_empty(directory: Path) -> None:
    """Raise Failure if the folder contains anything but hidden files and `lost+found`."""
    others = [
        entry.name for entry in directory.iterdir() if not entry.name.startswith(".") and entry.name != "lost+found"
    ]
    if others:
        raise Failure(
            f"{display_path(directory)} has no cluster but other files ({min(others)}); name another with --data-dir",
            ExitCode.CONFLICT,
        )


def display_path(path: Path) -> str:
    """Return the path for a message: relative to the working directory if it lies inside, and otherwise as given."""
    try:
        relative = path.resolve().relative_to(Path.cwd())
    except ValueError:
        return str(path)
    return f"./{relative}"
