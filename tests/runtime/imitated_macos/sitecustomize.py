"""Makes every Python process that has this folder on its PYTHONPATH find macOS's calls in place of Linux's.

It imitates only differences that are documented, or that stand in the source of macOS's kernel. What a real Mac does
beyond these, it can't show. `sys.platform` stays, because the standard library would look for modules of macOS.
"""

import errno
import fcntl
import os
import resource
import select
import socket
import sys
import termios

ONLY_ON_LINUX = {
    os: (
        *("fdatasync", "waitid", "sched_getaffinity", "sched_setaffinity", "posix_fadvise", "posix_fallocate"),
        *("memfd_create", "eventfd", "eventfd_read", "eventfd_write", "pidfd_open", "pipe2", "splice"),
        *("copy_file_range", "getxattr", "O_DIRECT", "O_TMPFILE", "O_PATH", "O_NOATIME", "RWF_NOWAIT", "RWF_DSYNC"),
    ),
    socket: ("TCP_KEEPIDLE", "TCP_USER_TIMEOUT", "TCP_CORK", "TCP_QUICKACK", "SO_PEERCRED", "MSG_MORE", "AF_NETLINK"),
    select: ("epoll",),
    resource: ("prlimit",),
}
F_FULLFSYNC = 51
LINUX_INODE_GENERATION = 0x80087601
OPEN_MAX = 10_240
SYNCS_FILE = os.environ.get("KRAFT_TEST_FULL_SYNCS")
"""Each `F_FULLFSYNC` appends the path of its file here."""


def refusal(number):
    return OSError(number, os.strerror(number))


def replaces(owner, name):
    """Put a function in the place of `owner.name`. It gets the real one as its first argument."""

    def install(function):
        real = getattr(owner, name)
        imitation = lambda *arguments, **options: function(real, *arguments, **options)  # noqa: E731 - binds as a method
        setattr(owner, name, imitation)
        for supporting in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
            if real in supporting:
                supporting.add(imitation)

    return install


def hide_linux_folders(path):
    if isinstance(path, str | bytes | os.PathLike) and f"{os.fsdecode(path)}/".startswith(("/proc/", "/sys/")):
        frame = sys._getframe()
        while frame is not None and not frame.f_globals.get("__name__", "").startswith("psutil"):
            frame = frame.f_back
        if frame is None:  # on macOS, psutil has other sources for the same facts
            raise refusal(errno.ENOENT)


def audit(event, arguments):
    if event in {"open", "os.listdir", "os.scandir"}:
        hide_linux_folders(arguments[0])
    elif event == "os.fork":
        raise RuntimeError("on macOS a fork without exec may crash in the system's libraries")


def look_up(real, path, *arguments, **options):
    hide_linux_folders(path)
    return real(path, *arguments, **options)


@replaces(os, "uname")
def uname(real):
    return os.uname_result(("Darwin", *real()[1:4], "arm64"))


@replaces(fcntl, "fcntl")
def control(real, descriptor, command, *arguments):
    if command != F_FULLFSYNC:
        return real(descriptor, command, *arguments)
    if SYNCS_FILE:
        with open(SYNCS_FILE, "a") as file:  # noqa: PTH123 - every process would import pathlib
            file.write(os.readlink(f"/dev/fd/{descriptor}") + "\n")  # noqa: PTH115 - as above
    return os.fsync(descriptor)


@replaces(fcntl, "ioctl")
def ioctl(real, descriptor, request, *arguments):
    if request in {LINUX_INODE_GENERATION, termios.TIOCOUTQ}:
        raise refusal(errno.ENOTTY)
    return real(descriptor, request, *arguments)


@replaces(socket, "socketpair")
def socket_pair(real, family=None, kind=socket.SOCK_STREAM, protocol=0):
    if kind == socket.SOCK_SEQPACKET:
        raise refusal(errno.EPROTONOSUPPORT)
    pair = real(family, kind, protocol)
    for end in pair:
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)  # Linux doubles it to the 8 KiB of macOS
    return pair


@replaces(socket.socket, "setsockopt")
def set_option(real, sock, level, option, *value):
    """On macOS, SO_REUSEADDR does not let a second socket bind to the address of a bound one that does not listen."""
    is_reuse = (level, option) == (socket.SOL_SOCKET, socket.SO_REUSEADDR)
    if not (is_reuse and sock.family == socket.AF_INET and sock.getsockname()[1]):
        real(sock, level, option, *value)


@replaces(socket.socket, "send")
def send(real, sock, data, flags=0):
    return real(sock, data, flags & ~socket.MSG_DONTWAIT)  # macOS waits for space in spite of this flag


resource.setrlimit(resource.RLIMIT_NOFILE, (256, HARD_LIMIT := resource.getrlimit(resource.RLIMIT_NOFILE)[1]))


@replaces(resource, "getrlimit")
def get_limit(real, kind):
    return (real(kind)[0], resource.RLIM_INFINITY) if kind == resource.RLIMIT_NOFILE else real(kind)


@replaces(resource, "setrlimit")
def set_limit(real, kind, limits):
    if kind != resource.RLIMIT_NOFILE:
        return real(kind, limits)
    if not 0 <= limits[0] <= OPEN_MAX:
        raise ValueError("current limit exceeds maximum limit")
    return real(kind, (min(limits[0], HARD_LIMIT), HARD_LIMIT))


fcntl.F_FULLFSYNC = F_FULLFSYNC
socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE
for module, names in ONLY_ON_LINUX.items():
    for missing in names:
        vars(module).pop(missing, None)
sys.modules.pop("selectors", None)  # `socket` has imported it, and it has chosen epoll
for looking in ("stat", "lstat", "readlink"):
    replaces(os, looking)(look_up)
sys.addaudithook(audit)
