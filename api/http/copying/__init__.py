"""The routes of `kraft backup` and `kraft restore`. They import `archive` on use, since most nodes never need it."""
