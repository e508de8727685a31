"""How observers get the log before the voters are written to it: they fetch committed entries from a voter."""
