"""Parquet files, out of a topic and into a topic. Every module but `extra.py` needs the optional library pyarrow.

`columns.py` says which column each type of a schema gets, and `record_columns.py` names the columns of the records' own
fields. Values are converted in two ways. The general way goes through the JSON that a node decodes or encodes. The fast
way reads and writes Avro's binary form here, and leaves everything unusual, and all errors, to the general way.

`reading/` finds the files of an import, and reads their rows.
"""
