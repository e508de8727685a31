"""The consumer instances of REST v2: members of a consumer group that a node runs on behalf of HTTP clients."""
