"""What a seed decides before a swarm's night begins."""

from __future__ import annotations

from random import Random

from attrs import frozen

#: The region of each machine.
_LAYOUTS = (("", ""), ("", "", ""), ("eu", "us"), ("eu", "eu", "us"), ("eu", "us", "ap"))
#: What is special about an input, and the share of inputs that it applies to.
QUIRKS = {"bad": 0.03, "refused": 0.02, "flaky": 0.05, "snoozes": 0.03, "asks": 0.04, "hangs": 0.02}


@frozen(kw_only=True)
class Worker:
    """
    A program that runs tasks.

    Attributes:
        kind: `async` or `plain` for `serve` with that handler, or `loops` for a `work()` per job.
        session: Its name for the node; empty if it has none.
        is_stubborn: Its handler swallows the errors of `spend`, as agent frameworks do.
    """

    name: str
    machine: int
    kind: str
    jobs: int
    session: str
    is_stubborn: bool


@frozen(kw_only=True)
class Input:
    """
    The work of one task.

    Attributes:
        steps: The duration of each of its requests to the provider.
        quirk: One of `QUIRKS`, or None; see `programs.Handler`.
        says_last: Its last `spend` has `last=True`.
        tail_s: How long it works after that `spend`.
        has_retries: False for `max_retries=0`.
        after: The name of its prerequisite, if any.
    """

    name: str
    batch: str
    steps: tuple[float, ...]
    quirk: str | None
    says_last: bool
    tail_s: float
    has_retries: bool
    after: str | None

    @property
    def is_sound(self):
        return self.quirk not in {"bad", "refused"}


@frozen(kw_only=True)
class Batch:
    """
    A swarm, and the program that submits its inputs and waits for them.

    Attributes:
        way: `map`; or `result`, for a `create` and a `result` for each input.
        limit: The dollars of its hard budget, until a person raises it; None without one.
    """

    name: str
    region: str
    machine: int
    at_s: float
    way: str
    limit: int | None
    inputs: tuple[Input, ...]


def draw_regions(random: Random) -> tuple[str, ...]:
    return random.choice(_LAYOUTS)


def draw_workers(random: Random, machines: int) -> list[Worker]:
    workers = []
    for number in range(machines + random.randrange(2)):
        is_named, is_stubborn = random.random() < 0.2, random.random() < 0.2
        workers.append(
            Worker(
                name=f"w{number}",
                machine=number if number < machines else random.randrange(machines),
                kind=random.choice(("async", "plain", "loops")),
                jobs=random.choice((1, 3, 8, 20)),
                session=f"w{number}" if is_named else "",
                is_stubborn=is_stubborn,
            )
        )
    return workers


def draw_batches(random: Random, regions, jobs: int) -> list[Batch]:
    """Return batches that begin one after another, so that later faults find work too."""
    batches = []
    for number, at_s in enumerate((0, random.uniform(10, 50), random.uniform(40, 100))):
        name, way = "xyz"[number], random.choice(("map", "map", "result"))
        count = min(random.choice((4, 8, 24)), 6 * jobs)
        has_budget = random.random() < 0.2
        limit = random.randrange(count, 2 * count) if has_budget else None
        inputs = []
        for _ in range(count):
            inputs.append(_draw_input(random, name, way, inputs, limit))
        batches.append(
            Batch(
                name=name,
                region=random.choice(("", *regions)),
                machine=random.randrange(len(regions)),
                at_s=at_s,
                way=way,
                limit=limit,
                inputs=tuple(inputs),
            )
        )
    return batches


def _draw_input(random, batch, way, earlier, limit):
    def chance(share):
        return random.random() < share

    quirks = [quirk for quirk, share in QUIRKS.items() if chance(share)]
    # A costly task spends quickly, so that it reaches a quarter of the budget beside cheaper work.
    is_costly = limit and chance(0.1)
    steps, scales_s = (2 + limit // 3, (0.5,)) if is_costly else (random.randint(1, 3), (1, 5, 20))
    has_prerequisite = chance(0.2) and way == "result" and earlier
    # A failed prerequisite is the rarer case, and the one that needs a person.
    prerequisites = [it for it in earlier if not it.is_sound] or earlier
    return Input(
        name=f"{batch}{len(earlier)}",
        batch=batch,
        steps=tuple(
            round(random.choice(scales_s) * (0.5 + random.random()), 1) for _ in range(steps)
        ),
        quirk=quirks[0] if quirks else None,
        says_last=chance(0.5),
        tail_s=5 if chance(0.3) else 0,
        has_retries=not (chance(0.2) and way == "result"),
        after=random.choice(prerequisites).name if has_prerequisite else None,
    )
