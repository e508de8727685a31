"""Where a client finds its cluster, and how it logs in there."""
