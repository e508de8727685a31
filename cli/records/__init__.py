"""Reads, prints and writes records.

- `kraft produce` parses its input in `inputs/`, and writes the records in `producing/`.
- `kraft consume` fetches records in `consuming/`, and formats them in `outputs/`. With `--to`, `exporting/` writes
  them to files.
- Both convert Parquet files in `parquet/`.
"""
