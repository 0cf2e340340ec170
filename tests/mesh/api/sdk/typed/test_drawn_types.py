"""A value of a drawn type is refused before anything is paid, or else arrives as it was sent."""

from collections import Counter

import pytest

import mesh
from mesh.api.sdk.typed.converter import Converter, Role
from tests.apps.shop import open_shop
from tests.mesh.api.sdk.typed.drawn import Drawn, Types, portrait
from tests.mesh.api.sdk.typed.trips import arrival

SORTS = {
    *("leaf", "union", "twins", "collection", "mapping", "row", "dataclass", "attrs", "subclass"),
    *("model", "typed_dict", "generic", "recursive"),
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
    check_seeds(range(60))


@pytest.mark.slow
def test_a_value_of_many_more_types_arrives_in_each_role():
    check_seeds(range(60, 5_000))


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
