"""The coordinators of classic groups, consumer groups (KIP-848) and share groups: the pure core and its driver."""
