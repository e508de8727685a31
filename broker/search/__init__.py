"""What a search for records means: for a node's streams, and for the filters of `kraft consume`."""
