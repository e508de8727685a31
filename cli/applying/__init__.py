"""`kraft apply`: makes a cluster match TOML files.

`files.py` reads the files, and reports each mistake at its place (`places.py`). `topics.py`, `groups.py`, `acls.py`,
`quotas.py` and `subjects.py` each compare one part of the cluster with the files, and return the steps that change it
(`plan.py`). `command.py` orders, shows and runs those steps. `export.py` writes the file for an existing cluster.

Nothing is remembered between runs. Each step states its result, and not a difference, so the next run completes a run
that was interrupted.
"""
