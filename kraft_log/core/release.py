"""The release of the client. The `kraft` command compares it with its own, because the client is also shipped alone."""

VERSION = "0.5.0"
