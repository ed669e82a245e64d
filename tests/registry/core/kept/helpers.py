"""Helpers that the tests of kept volumes share."""


def on_share(directory):
    return {"server": "nas", "share": "/export", "subDir": directory}
