"""What differs between Linux and macOS. Linux is for production, and macOS for development.

Other packages call these functions instead of the calls that only one system has. A call that merely makes Linux
faster, such as `io_submit`, stays beside its only user, which works without it. `linux_calls.py` has the calls that
some builds of Python lack even on Linux. The facts about macOS come from the manual pages and the source of its kernel,
and `tests/runtime/imitated_macos/` imitates them.
"""

import os
from typing import Final

IS_LINUX: Final = os.uname().sysname == "Linux"
"""It does not come from `sys.platform`, because a test can't change that without breaking the standard library."""
IS_MACOS: Final = os.uname().sysname == "Darwin"
