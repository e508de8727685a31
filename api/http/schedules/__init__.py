"""The routes of schedules: records that are written to their topics later, once or again and again."""
