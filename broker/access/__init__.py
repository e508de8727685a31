"""Authentication and authorization: how listeners identify their clients and check their rights."""
