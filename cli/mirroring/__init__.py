"""`kraft mirror`: reads the committed records of another cluster, and writes them to Kraft at the same offsets.

In this package, "there" means the source cluster, and "here" means the Kraft cluster that gets the copy.
"""
