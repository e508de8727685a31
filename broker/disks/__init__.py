"""The log directories of a broker: their proofs, their free space and their maintenance."""
