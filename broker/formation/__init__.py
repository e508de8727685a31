"""The first start of a node: it forms a cluster with the other voters, or joins one."""
