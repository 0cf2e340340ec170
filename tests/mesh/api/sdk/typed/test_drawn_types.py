"""A value of a drawn type is refused before anything is paid, or else arrives as it was sent."""

import json
import os
import subprocess
import sys
from collections import Counter
from itertools import product

import pytest

import mesh
from mesh.api.sdk.typed.converter import Converter, Role
from mesh.core.json_values import compared_details
from tests.apps.shop import open_shop
from tests.cli.machine import ROOT
from tests.mesh.api.sdk.typed import processes
from tests.mesh.api.sdk.typed.drawn import Drawn, Types, portrait
from tests.mesh.api.sdk.typed.trips import arrival

SORTS = {
    *("leaf", "union", "twins", "collection", "mapping", "row", "dataclass", "attrs", "subclass"),
    *("model", "typed_dict", "generic", "recursive", "anything", "frozen", "derived"),
    *("extra_items", "variable", "constrained", "private"),
}


def trips(seed):
    """Return the sorts in a drawn type, and what has become of its values."""
    types = Types(seed)
    drawn = types.draw()
    outcomes = Counter()
    for value in (drawn.value(), drawn.value()):
        for role in Role:
            try:
                arrived = arrival(drawn.kind, value, role)
            except mesh.UsageError:
                # Only an input is refused before anything is paid.
                if role is not Role.INPUT:
                    raise
                outcomes["refused"] += 1
            else:
                assert portrait(arrived) == portrait(value), (seed, role, drawn.kind)
                outcomes[role] += 1
    Converter(drawn.kind, Role.RESULT).check("it")
    return types.kinds, outcomes


def check_seeds(seeds):
    sorts, outcomes = set(), Counter()
    for seed in seeds:
        drawn_sorts, drawn_outcomes = trips(seed)
        sorts |= drawn_sorts
        outcomes += drawn_outcomes
    assert sorts == SORTS
    assert 0 < outcomes["refused"] < outcomes[Role.INPUT]


def test_a_value_arrives_in_each_role():
    check_seeds(range(100))


@pytest.mark.slow
def test_a_value_of_many_more_types_arrives_in_each_role():
    check_seeds(range(100, 5_000))


def in_process(hash_seed, received):
    command = [sys.executable, "-m", processes.__name__]
    environment = os.environ | {"PYTHONHASHSEED": str(hash_seed)}
    text = json.dumps(received)
    return json.loads(
        subprocess.check_output(command, input=text, text=True, cwd=ROOT, env=environment)
    )


@pytest.mark.full
@pytest.mark.new_interpreter
def test_a_value_is_the_same_in_each_process_and_unlike_one_with_other_details():
    identities = in_process(1, None)
    assert in_process(2, identities) == identities

    for seed, (_, one, other) in enumerate(identities):
        assert one[0] == other[0], seed
        assert one[1] != other[1], seed
        assert one[2:] != other[2:], seed
        converter = Converter(processes.drawn_values(seed)[1][0], Role.RESULT)
        for sent, stored in product((one, other), repeat=2):
            is_same = converter.is_same(*sent[:2], stored[0], compared_details(stored[1]))
            assert is_same == (sent is stored), seed


def declare(app, number, drawn, seen):
    """Return a handler that passes a drawn value through two steps, and is then replayed."""
    value = drawn.value()

    def compute():
        seen.append((number, "call", value))
        return value

    def handle(task, given):
        if given is not None:
            seen.append((number, "input", given))
        for _ in range(2):
            seen.append((number, "step", step()))
            task.sleep("1m")
        return value

    compute.__annotations__ = {"return": drawn.kind}
    handle.__annotations__ = {"given": drawn.kind | None, "return": drawn.kind}
    step = mesh.step(compute)
    return app.handler(name=f"echo{number}", retries=0)(handle), value


@pytest.mark.full
@pytest.mark.integration
def test_a_value_arrives_through_a_node_and_in_a_replay():
    types, seen, tasks = Types(1), [], []
    with open_shop() as shop:
        for number in range(8):
            drawn = types.draw(2)
            kind = list[drawn.kind]
            listed = Drawn(kind, lambda drawn=drawn: [drawn.value(), drawn.value()])
            handler, value = declare(shop.app, number, listed, seen)
            try:
                task = handler.submit(shop.m, value)
            except mesh.UsageError:
                task = handler.submit(shop.m, None)
            tasks.append((handler, task, value))
        shop.app.serve(shop.m, until_empty=True)
        for _ in range(2):
            shop.cluster.sleep(61)
            shop.app.serve(shop.m, until_empty=True)
        results = [handler.result(shop.m, task, timeout_s=0) for handler, task, _ in tasks]

    values = [portrait(value) for _, _, value in tasks]
    assert list(map(portrait, results)) == values
    assert [it for it in seen if portrait(it[2]) != values[it[0]]] == []
    counts = Counter(place for _, place, _ in seen)
    assert (counts["call"], counts["step"]) == (2 * 8, 5 * 8)
    assert counts["input"] >= 3 * 4
