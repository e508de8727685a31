"""`kraft consume --to`: exports topics to files in a folder or a bucket, each record exactly once (X1).

`export.py` runs an export, `export_files.py` formats the files, and `export_folder.py` stores them.
"""
