"""The fetches that a leader serves, for consumers and for followers."""
