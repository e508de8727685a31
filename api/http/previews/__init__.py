"""The routes that count what a change would delete, for the questions of the commands and the console."""
