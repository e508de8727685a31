"""`kraft quorum recover`: the cluster goes on from older metadata, or without its former majority."""
