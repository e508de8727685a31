"""Sorts the tests of test_data.py by their format, so that only one format's cluster has to run at a time."""

from pathlib import Path


def format_of(item):
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    return parameters.get("number") or parameters.get("released", 0)


def pytest_collection_modifyitems(items):
    file = Path(__file__).with_name("test_data.py")
    places = [place for place, item in enumerate(items) if item.path == file]
    for place, item in zip(places, sorted((items[place] for place in places), key=format_of), strict=True):
        items[place] = item
