"""Writes or schedules the records of `kraft produce`, and resumes after a failure."""
