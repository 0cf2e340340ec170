"""What a seed draws: a handler that pays for three items, its provider's errors, and its cuts."""

from random import Random

from attrs import evolve, frozen

ITEMS = "ABC"
#: Where each item is handled.
PLACES = ("loop", "nested", "in_turn", "parallel", "lost_pool", "context_pool")
#: What the handler does about a payment's error.
CONTROLS = (
    *("plain", "retry", "retry_503", "retry_and_log", "other_args", "other_name", "skip"),
    *("collect", "error_ask", "finally", "undo", "timeout"),
)
#: How the item reaches the step's function. A hidden one is in a global or a browser's page.
PASSINGS = ("direct", "closure", "self", "hidden")
EXTRAS = ("none", "own_text", "same_text", "ask_after", "second_step")
#: What the handler waits for before each item. It backs off after each failed try instead.
WAITS = ("sleep", "receive", "timed_receive", "back_off")
#: Races of a message against a sleep, whose loser is cancelled. In a tie, both are due at once.
RACES = ("race", "tie")
#: Which tries of an item's payment fail.
OUTAGES = (
    {},
    {"A": (1,)},
    {"B": (1,)},
    {"A": (1,), "B": (1,)},
    {"A": (1,), "B": (1, 2)},
    {"A": (1, 2, 3)},
    {"A": (1, 3), "C": (1,)},
)
CUTS = ("kill", "stop", "late")
#: A handler without questions passes about this many points.
_POINTS = 24


@frozen(kw_only=True)
class Cut:
    """An interruption at the *point*-th place, counted over all runs, where one can happen."""

    kind: str
    point: int


@frozen(kw_only=True)
class Case:
    """
    Attributes:
        has_own_names: Each step's name has its item.
        shrinks: The list of items leaves out those that are paid, as a query would.
        report_fails: A step after the payments fails once, which causes a retry.
        passes_names: A wait with a name gets it by `name=`, and not by a step around it.
        restarts: The task restarts after each item, and passes its receipts on.
        uses_partial: Direct arguments are bound in a `functools.partial`.
    """

    seed: int = 0
    place: str = "loop"
    control: str = "plain"
    passing: str = "direct"
    extra: str = "none"
    wait: str = "none"
    has_own_names: bool = False
    shrinks: bool = False
    report_fails: bool = False
    uses_partial: bool = False
    passes_names: bool = False
    restarts: bool = False
    outages: dict
    cuts: tuple = ()

    @property
    def has_item_in_calls(self):
        has_own_texts = self.extra not in {"same_text", "ask_after"}
        return (self.has_own_names or self.passing == "direct") and has_own_texts

    @property
    def names_its_waits(self):
        """Whether each wait has its item in a name, as parallel branches require."""
        return self.has_own_names or self.place == "parallel"

    @property
    def receives(self):
        return self.wait in {"receive", "timed_receive", *RACES}

    @property
    def shares_names_in_parallel(self):
        has_same_texts = self.extra in {"same_text", "ask_after"} or self.control == "error_ask"
        return self.place == "parallel" and (has_same_texts or not self.has_own_names)

    @property
    def may_change_its_order(self):
        """Whether a later run may make other calls than the stored ones, through no fault."""
        return self.shrinks or self.control in {"undo", "collect"}


def draw(seed, *, is_plain, with_waits=False):
    """Return the case of a seed. Only *with_waits* can it use what older releases lack."""
    random = Random(f"{seed} handler")
    # Threads belong to plain code, and only async code can cancel a step.
    places = PLACES if is_plain else PLACES[:4]
    controls = CONTROLS[:-1] if is_plain else CONTROLS
    place = random.choice(("loop", *places))
    is_shared = place in {"parallel", "lost_pool", "context_pool"}
    case = Case(
        seed=seed,
        place=place,
        control=random.choice(controls),
        passing=random.choice(PASSINGS[:2] if is_shared else PASSINGS),
        extra=random.choice(EXTRAS),
        has_own_names=random.random() < 0.5,
        shrinks=random.random() < 0.1,
        report_fails=random.random() < 0.3,
        outages=random.choice(OUTAGES),
        cuts=tuple(
            Cut(kind=random.choice(CUTS), point=random.randrange(1, _POINTS))
            for _ in range(random.randrange(3))
        ),
        uses_partial=random.random() < 0.5,
        wait=random.choice(WAITS) if with_waits and random.random() < 0.5 else "none",
    )
    if case.wait == "none":
        return case
    is_race = not is_plain and random.random() < 0.5
    wait = random.choice(RACES) if is_race else case.wait
    passes_names = random.random() < 0.5
    # Collected errors cannot be passed on, and parallel items have no place between them.
    can_restart = place != "parallel" and case.control != "collect"
    restarts = can_restart and random.random() < 0.5
    return evolve(case, wait=wait, passes_names=passes_names, restarts=restarts)
