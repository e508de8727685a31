"""The routes with which operators list, describe and abort transactions."""
