"""Groups whose coordinator assigns the partitions, so that a rebalance stops no member (KIP-848). Pure."""
