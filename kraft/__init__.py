"""The metadata quorum: Raft over opaque commands, built on pysyncobj.

No other package uses pysyncobj. `quorum.py` is the public interface; `quorum_config.py`, `errors.py` and `status.py`
hold its types.

- `files/` has the journal, and the term and vote.
- `peers/` has the links between nodes.
"""

import sys
from types import ModuleType

# This module of pysyncobj replaces `socket.inet_ntop` by a function that works only on Windows, which breaks psutil.
sys.modules.setdefault("pysyncobj.win_inet_pton", ModuleType("win_inet_pton"))
