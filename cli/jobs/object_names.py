"""Checks the names of the form `module:object`, by which a command finds a part of the application."""


def is_object_name(text: str) -> bool:
    module, _, path = text.partition(":")
    return all(name.isidentifier() for name in (*module.split("."), *path.split("."))) and not module.endswith(".py")
