"""The routes that `kraft backup`, `kraft restore` and `kraft mirror` use.

They import `archive` only when a request needs it, because most nodes never do.
"""
