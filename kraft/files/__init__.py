"""How a member of the quorum uses its disk: the file operations, its journal, and its term and vote."""
