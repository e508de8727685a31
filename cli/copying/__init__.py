"""The work of `kraft backup` and `kraft restore`, between a cluster's HTTP API and a store."""
