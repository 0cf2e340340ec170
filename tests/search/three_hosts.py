"""Small scenarios on three hosts with a majority, written by hand. The host `b` gets the task."""

from tests.search.features import event_of


def scenario(program, *events, is_binding=True, **features):
    """An event is its time, its fault, its host and its arguments."""
    return {
        "seed": 1,
        "hosts": {"a": "eu", "b": "us", "c": "eu"},
        "is_threaded": False,
        "tasks": [{"key": "T0", "program": program}],
        "events": [event_of(*event) for event in sorted(events, key=lambda event: event[0])],
        "features": {
            "Regions": {"T0": "us"},
            "Majority": {"hosts": ["a", "b", "c"], "is_binding": is_binding},
            "Once": True,
            "RoughFaults": True,
            **features,
        },
    }
