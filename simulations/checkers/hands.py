"""Nobody is idle for long beside a task that anybody may take."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability.ids import WorknodeId
from crdt.cells import dot_entry
from simulations.checkers.checker import Checker
from simulations.checkers.starts import parts_of

if TYPE_CHECKING:
    from mesh.worknode.backlog import Backlog
    from mesh.worknode.task import Row
    from simulations.host import Host

#: Three beats in which a region's own agents come first, a beat that is late, and a look.
IDLE_S_MAX: Final = 45 + 15 + 5
#: What is held where nobody comes: three beats and the one that runs, until that is known, before
#: the same.
SILENT_S_MAX: Final = 45 + 15 + IDLE_S_MAX
#: Who is idle looks at least so often, in seconds.
_REST_S: Final = 10.0


@define(eq=False)
class Hands(Checker):
    """Looks when an agent has found nothing to do; `simulations.helping` has such agents."""

    NAME: ClassVar[str] = "no idle hands"

    #: By host and task: since when the host has seen it free, or held by who is gone, in seconds.
    _free: dict[int, dict[tuple[WorknodeId, bool], float]] = field(factory=dict)
    _looked_s: dict[int, float] = field(factory=dict)
    #: By host and task: what the backlog had of it when it was found to be over. A row is made anew
    #: whenever anything of its task changes, so that it need not be looked at again until then.
    _over: defaultdict[int, dict[WorknodeId, Row]] = field(factory=lambda: defaultdict(dict))

    def look(self, host: Host, backlog: Backlog) -> None:
        """An agent of *host* has nothing to do."""
        now_s = self.world.now_s
        ago_s = now_s - self._looked_s.get(host.number, -_REST_S)
        if ago_s < 1:
            return
        self._looked_s[host.number] = now_s
        # Who had enough to do until now has left nothing lying.
        before = self._free.get(host.number, {}) if ago_s < _REST_S else {}
        seen = {key: before.get(key, now_s) for key in self._takeable(host, backlog)}
        self._free[host.number] = seen
        for is_held, most_s in ((False, IDLE_S_MAX), (True, SILENT_S_MAX)):
            since = (since_s for (_, held), since_s in seen.items() if held is is_held)
            longest_s = now_s - min(since, default=now_s)
            state = "held by who is gone" if is_held else "free"
            what = f"an agent is idle, and a task has been {state} for {longest_s:.0f} s"
            self.demand(host, what, that=longest_s <= most_s)

    def _takeable(self, host: Host, backlog: Backlog) -> Iterator[tuple[WorknodeId, bool]]:
        """Tasks that nobody works on, as far as *host* can reach; and whether they are held."""
        store, part = host.running.replica.store, parts_of(self.world)
        here = {self.world.hosts[n].signer.public for n in part if part[n] == part[host.number]}
        over = self._over[host.number]
        for task, row in backlog.rows.items():
            if not row.is_task or over.get(task) is row:
                continue
            course = store.course(task)
            if course.is_ended:
                over[task] = row
                continue
            if course.holder is None:
                yield task, False
                continue
            # Who hears nobody waits longer, and so does everybody after a takeover.
            is_due = course.lapses == 0 and len(here) > 1
            if is_due and store.order(dot_entry(course.holder.at))[0] not in here:
                yield task, True
