"""What a seed decides before the night begins."""

from __future__ import annotations

from random import Random

from attrs import frozen

#: The check's time limit, and how long an agent may be silent.
CHECK_S_MAX = 40
STALL_S = 60
FORGE_URL = "https://forge.invalid/owner/app"


@frozen
class Task:
    """
    A task, whose work is a file that has its title as name.

    Attributes:
        after: The titles of its prerequisites.
        shares: It also adds a line to a file that others change, which causes conflicts.
        is_protected: It also changes a file that `--protect` names.
        flaws: What its agent gets wrong once; see `programs.Agent`.
    """

    title: str
    after: tuple[str, ...]
    shares: bool
    is_protected: bool
    flaws: tuple[str, ...]


@frozen(kw_only=True)
class Options:
    """
    How the team works.

    Attributes:
        route: `push`, `mesh` (no git server) or `forge` (pull requests).
        agent: The value of `--agent`; None for a plain command.
        has_gate: A person approves each delivery.
        has_lander: One machine also runs `mesh land`.
        approvals: The reviews that the forge requires.
        is_strict: The forge merges only branches that are up to date.
    """

    route: str
    agent: str | None
    jobs: int
    check_jobs: int
    squash: bool
    stack: bool
    protect: bool
    setup: bool
    repair: bool
    signs: bool
    until_empty: bool
    has_gate: bool
    has_lander: bool
    merge: bool
    approvals: int
    is_strict: bool

    @classmethod
    def draw(cls, random: Random) -> Options:
        def chance(share):
            return random.random() < share

        route = random.choices(("push", "forge", "mesh"), (5, 3, 2))[0]
        return cls(
            route=route,
            agent=random.choice((None, "custom", "codex")),
            jobs=random.choice((1, 1, 2)),
            check_jobs=random.choice((1, 1, 2, 3)),
            squash=chance(0.4),
            stack=chance(0.5),
            protect=chance(0.3),
            setup=chance(0.3),
            repair=chance(0.7),
            signs=chance(0.25),
            until_empty=chance(0.2),
            has_gate=chance(0.15),
            has_lander=route == "mesh" or chance(0.2),
            merge=chance(0.6) and route == "forge",
            approvals=int(chance(0.5) and route == "forge"),
            is_strict=chance(0.3) and route == "forge",
        )

    def _landing(self):
        return [
            *("--check", "check", "--check-timeout", str(CHECK_S_MAX), "--no-keep-awake"),
            *("--check-jobs", str(self.check_jobs)) * (self.check_jobs > 1),
            *("--via", "mesh") * (self.route == "mesh"),
            *("--pull-request", "--forge-url", FORGE_URL) * (self.route == "forge"),
            *("--forge-poll", "10") * (self.route == "forge"),
            *("--merge",) * self.merge,
            *("--squash",) * self.squash,
            *("--protect", "ci/**") * self.protect,
            *("--setup", "setup") * self.setup,
            *("--no-repair",) * (not self.repair),
        ]

    def work(self):
        """Return the arguments of each machine's `mesh work`."""
        return [
            *("work", "--land", "main", *self._landing(), "--stall", f"{STALL_S}s"),
            *("--jobs", str(self.jobs)) * (self.jobs > 1),
            *("--stack",) * self.stack,
            *("--until-empty",) * self.until_empty,
            *("--no-sandbox", "--agent", self.agent) * bool(self.agent),
            *("--", "agent") * (self.agent != "codex"),
        ]

    def land(self):
        return ["land", "main", "--watch", *self._landing()]


def draw_tasks(random: Random, options: Options) -> list[Task]:
    flaws = ["breaks_check", "fails", *["breaks_ci", "displeases"] * (options.route == "forge")]
    tasks = []
    for number in range(random.choice((3, 4, 4, 5))):
        after = [task.title for task in tasks if random.random() < 0.3][:2]
        tasks.append(
            Task(
                f"t{number}",
                tuple(after),
                shares=random.random() < 0.35,
                is_protected=options.protect and random.random() < 0.4,
                flaws=tuple(flaw for flaw in flaws if random.random() < 0.12),
            )
        )
    return tasks
