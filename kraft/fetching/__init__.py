"""How observers get the log until the voters are in it: they fetch committed entries from a voter."""
