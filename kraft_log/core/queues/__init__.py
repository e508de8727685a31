"""What the client needs for queues besides the worker's loops: declarations, draining, tasks and texts of failures."""
