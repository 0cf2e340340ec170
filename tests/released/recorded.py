"""Comparing today's output with what a release has recorded."""

import json
import lzma

from tests.released.home import HERE
from tests.released.sample import RECORDED_IN

#: Keys that hold sentences for people. They must stay, but may be reworded.
PROSE = {"why", "help", "caveats", "revoked"}
#: Keys of `status` that describe the installation rather than the stored data.
INSTALLATION = ("version", "home", "free_bytes", "disk")


def recorded(release, name):
    return json.loads(lzma.decompress((HERE / release / f"{name}.json.xz").read_bytes()))


def relocated(results, folder):
    """Return *results* with the paths that they would have where the sample was recorded."""
    return json.loads(json.dumps(results).replace(str(folder), str(RECORDED_IN)))


def without_prose(value, key=None):
    if isinstance(value, list):
        return [without_prose(item, key) for item in value]
    # Text under `fields` is stored data, so it is compared exactly.
    if isinstance(value, dict) and key != "fields":
        return {name: without_prose(item, name) for name, item in value.items()}
    return "<text>" if key in PROSE and isinstance(value, str) and value else value


def shape(value):
    if isinstance(value, dict):
        return {key: shape(item) for key, item in value.items()}
    return type(value).__name__


def comparable_status(status):
    return without_prose(status) | {key: shape(status[key]) for key in INSTALLATION}
