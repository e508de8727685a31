"""The judge of changes: it says what a proposed change destroys, and the commands and the console only show that.

Routes declare their consequences as `routing/consequences.py` describes, and settings in `metadata/consequences.py`.
`change_preview.py` is the route, `judge.py` hands each kind of proposal to its rules, and the `*_rules.py` are those
rules. They share `lost_work.py`, which says what needs a confirmation (Q12).
Nothing here changes the cluster.
"""
