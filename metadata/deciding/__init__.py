"""The decisions of the active controller, which turn requests and events into commands."""
