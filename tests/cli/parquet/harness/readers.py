"""The programs that read the folder `lake/orders`: their plainest calls, and their recipes from the manual."""

import importlib
import re
from pathlib import Path

GUIDE = Path(__file__).parents[4] / "docs/guides/parquet.md"
PLAIN_CALLS = {
    # Some of its errors invalidate the connection.
    "duckdb": lambda duckdb: duckdb.connect().sql("FROM 'lake/orders/*.parquet'"),
    "pandas": lambda pandas: pandas.read_parquet("lake/orders"),
    "polars": lambda polars: polars.read_parquet("lake/orders"),
    "pyspark": lambda pyspark: pyspark.sql.SparkSession.active().read.parquet(str(Path("lake/orders").absolute())),
}
ROWS = {
    "duckdb": lambda table: table.to_arrow_table().to_pylist(),
    "pandas": lambda table: table.to_dict("records"),
    "polars": lambda table: table.to_dicts(),
    "pyspark": lambda table: [row.asDict(recursive=True) for row in table.collect()],
}
COUNTS = {
    "duckdb": lambda table: len(table.to_arrow_table()),
    "pandas": len,
    "polars": len,
    "pyspark": lambda table: len(table.selectExpr("CAST(struct(*) AS STRING)").collect()),
}
"""They read every cell, but make no Python objects, which can't hold all times."""


def plain_rows(reader):
    return ROWS[reader](PLAIN_CALLS[reader](importlib.import_module(reader)))


def plain_shape(reader):
    """Return the number of rows, and the names of the columns."""
    table = PLAIN_CALLS[reader](importlib.import_module(reader))
    return COUNTS[reader](table), list(table.columns)


def recipe_rows(reader):
    section = GUIDE.read_text().partition("## Read a folder as one table")[2]
    recipe = re.search(rf"<!-- with: {reader} -->\n```python\n(.*?)```", section, re.DOTALL)[1]
    names = {}
    # Spark's process has a working directory of its own.
    exec(recipe.replace("lake/orders", str(Path("lake/orders").absolute())), names)
    if reader == "polars":
        names["polars"].unregister_extension_type("arrow.json")
    return ROWS[reader](names["orders"])
