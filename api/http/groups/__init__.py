"""The v3 routes for consumer groups: their members, lags, committed offsets and settings."""
