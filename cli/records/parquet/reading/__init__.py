"""Finds the Parquet files of an import, and reads their rows in order, with the meaning of their columns."""
