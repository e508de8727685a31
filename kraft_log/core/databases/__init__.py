"""Works in the application's database, with SQLAlchemy or Django. Neither is imported before the application has.

A statement names its parameters as `:name`, and the present time as `{now}`. All callers are blocking code. Async code
calls them in a thread, from which an async engine is used on the caller's event loop.

`access.py` turns what the application passes into a `Database` or a `Link`, which `database.py` defines.
`own_connection.py` adds time limits, and `notifications.py` listens. `tables.py` declares and creates tables, and
`places.py` finds them. `parameter_lists.py` passes a list to a statement, and `drivers.py` tells the drivers apart.
`private_parts.py` has all that Kraft uses of the two libraries beyond their documented interfaces.
"""
