"""Parses lines, CSV and JSON into the runs of records (`line_runs.py`) that `kraft produce` writes."""
