"""Looks after the log directories of a broker.

It syncs and compacts their logs, applies retention, and watches the free space and speed of their disks. It also
records in each directory how recent it is, so that a directory that was restored from an older copy is noticed.
"""
