"""Requests and answers with long lists: they are handled in steps, or refused."""
