"""The namespaces in which one machine plays several hosts, and whether this machine allows them."""

import functools
import os
import shutil
import subprocess

OWN = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
TOOLS = ("unshare", "nsenter", "setpriv", "ip", "useradd")


@functools.cache
def why_not() -> str:
    """Why this machine can't play several hosts; empty if it can."""
    if os.geteuid() != 0:
        return "needs root"
    if missing := [tool for tool in TOOLS if shutil.which(tool, path=f"{os.environ['PATH']}:/usr/sbin:/sbin") is None]:
        return f"there is no {missing[0]} here"
    return "" if subprocess.run([*OWN, "true"], capture_output=True, check=False).returncode == 0 else "no namespaces"
