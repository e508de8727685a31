"""Handles requests and answers with long lists in steps, or refuses them, so that they do not block the event loop."""
