"""Fits bulk transfers to a slow or long link, and to a quota."""
