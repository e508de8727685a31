"""The links between nodes, which carry Raft's messages and the requests of brokers."""
