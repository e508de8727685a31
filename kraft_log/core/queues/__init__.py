"""What the client needs for queues besides the worker's loops: declarations, draining and texts of failures."""
