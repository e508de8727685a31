"""Builds the OpenAPI document and the console's table of operations from the declarations of the routes."""
