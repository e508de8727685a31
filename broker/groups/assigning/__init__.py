"""The assignors that a coordinator runs for groups of KIP-848, and the subscriptions that they work on."""
