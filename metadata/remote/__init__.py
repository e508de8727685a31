"""The metadata of tiered storage: which objects in the store count, who owns the store, and the rules for topics."""
