"""The version of Kraft. Both distributions, the nodes and the `kraft` command take it from here."""

VERSION = "0.18.0"
