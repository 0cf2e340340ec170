"""
What must hold in every night.

The judge sees only what a user could: the calls to the nodes, what `mesh show` says, the
repositories and the disk. So it holds for any worker, however that is built inside.
"""

from __future__ import annotations

import json
from collections import Counter

import trio
from attrs import define, field

from mesh.core.errors import NotFound
from mesh.operations.specs import OPERATIONS
from tests.nights.programs import BREAKS_CHECK

#: Once the faults are over, all work must finish within this time.
CALM_S_MAX = 2_400
#: How long a free lander may leave a delivery without a claim or a reason.
SILENT_S_MAX = 20
#: How long a node may be wrong about whether a lander runs.
LIVENESS_S_MAX = 70
#: After the last landing, the workers get this long to tidy up. A worker leaves a server that has
#: hung alone for 240 s, and its sweeps are by then as far apart.
TIDY_S_MAX = 600
_ENDED = {"done", "cancelled"}
#: These writes mostly repeat what the node knows, so a kill after them would show little.
_ROUTINE = {"worker_claim", "worker_meter", "worker_leave", "forge_writer", "lander_unpublished"}


@define
class Judge:
    """
    Attributes:
        cancelled: The tasks that a person has cancelled, each with the machine that was used.
        shown: What `mesh show` last said of each task.
    """

    night: object
    cancelled: dict = field(factory=dict)
    shown: dict = field(factory=dict)
    _suspect_since_s: dict = field(factory=dict)
    all_ended: trio.Event = field(factory=trio.Event)
    _delivered: dict = field(factory=dict)

    def _require(self, holds, invariant, detail):
        if not holds:
            self.night.violate(invariant, detail)

    # -- at each call ---------------------------------------------------------------------------

    def before_call(self, machine, name, arguments):
        # A worker and a lander make these calls only after they have tested their set-up.
        self.night.clock.process.has_begun |= (
            name in {"worker_claim", "forge_writer"} or "stopped" in arguments
        )
        calls = arguments["calls"] if name == "worker_finish" else [(name, arguments)]
        for operation, given in calls:
            self.night.reviews.judge_call(machine, operation, given)
            self.night.models.judge_call(machine, operation, given)
            self.night.corrections.judge_call(operation, given)
            self.night.costly.judge_call(operation, given)
            if operation == "fail":
                is_earned = (machine.name, given["node"]) in self.night.agent.at_fault
                is_earned = is_earned or self.night.reviews.has_failed_early(machine, given)
                detail = f"{given['node']}: {given.get('reason')}"
                self._require(is_earned, "only a task's own fault uses an attempt", detail)
            elif operation == "landing_reject" and given["cause"] in {"check", "refused"}:
                detail = f"{given['node']}: {given['reason']}"
                is_earned = self._may_be_returned(machine, given)
                self._require(is_earned, "a good delivery is never returned", detail)

    def _may_be_returned(self, machine, rejection):
        night, task = self.night, self.night.tasks.get(rejection["node"])
        if rejection["cause"] != "check":
            return False
        own = [run for run in night.checks if run.machine == machine.name and run.cause]
        if task is None:
            return bool(own)  # A repair is judged by its merge alone.
        names = night.git(machine.clone, "ls-tree", "--name-only", rejection["commit"]).split()
        # The manual's limit: the machine's trouble spans both runs on the merge, and then ends.
        spoiled = Counter(
            run.tree for run in own if run.cause != "code" and task.title in run.files
        )
        return f"{BREAKS_CHECK}{task.title}" in names or max(spoiled.values(), default=0) >= 2

    def after_call(self, machine, name, arguments, response):
        """Judge and trace a call; return whether it was a write that is worth a fault."""
        night, task = self.night, arguments.get("node", "")
        night.models.note_reply(name, response)
        night.costly.note_reply(name, arguments, response)
        is_write = OPERATIONS[name].effect == "write"
        if name == "worker_claim" and response.get("data", {}).get("task"):
            task = response["data"]["task"]["id"]
        elif not is_write or name in _ROUTINE:
            return False
        refusal = f" is refused: {response['error']['message']}" if "error" in response else ""
        about = arguments.get("code") or arguments.get("cause") or ""
        about = " ".join(call[0] for call in arguments.get("calls", ())) or about
        night.log(night.clock.process.name, f"{name} {task} {about}".strip() + refusal)
        if name == "landing_receipt" and not refusal and not arguments.get("found"):
            is_known = self.cancelled.get(task) is machine or night.refusals.is_barred(
                machine, task
            )
            self._require(not is_known, "a task that is known to be cancelled never lands", task)
            self._require(
                not night.limits.is_braked(machine, task), "the brake stops every landing", task
            )
        return True

    def on_exit(self, process, code):
        """A command may refuse to start. Once it runs, it ends only when it is told to."""
        if process.name.endswith(".setup"):
            self._require(code == 0, "a healthy clone can be set up", process.name)
        elif not process.has_begun:
            was_stopped = code == 0 and process.stopping and process.stopping.is_set()
            is_allowed = process.began_among_faults or code == 7 or was_stopped
            self._require(is_allowed, "a command starts on a healthy machine", process.name)
        elif not process.stopping.is_set():
            is_batch = self.night.options.until_empty and process.name.endswith("work")
            is_allowed = is_batch and code in {0, 7}
            self._require(is_allowed, "a command outlasts every fault", process.name)

    # -- all night ------------------------------------------------------------------------------

    async def watch(self):
        """Return once the faults are over and all work has finished."""
        night, calm_s = self.night, 0
        await self._look()
        while (
            night.faults_left
            or night.goal.is_open
            or night.reverts.is_open
            or night.refusals.is_open
            or any(it["stage"] not in _ENDED for it in self.shown.values())
        ):
            await trio.sleep(5)
            calm_s += 0 if night.faults_left else 5
            await self._look()
            is_ended = all(it["stage"] in _ENDED for it in self.shown.values())
            if is_ended and not (night.reverts.is_open or night.goal.is_open):
                self.all_ended.set()
            if calm_s > CALM_S_MAX:
                open_ = (it for it in self.shown.values() if it["stage"] not in _ENDED)
                states = "; ".join(f"{it['id']} is {it['stage']}, {it['wait']}" for it in open_)
                night.violate("all work finishes once the faults are over", states)
        for task in (task for task, view in self.shown.items() if view["stage"] == "done"):
            self._delivered[task] = (await night.machines[0].host.do("diff", node=task))["commit"]
        with trio.move_on_after(TIDY_S_MAX):
            while any(self._leftovers()):  # noqa: ASYNC110
                await trio.sleep(10)

    async def _look(self):
        night = self.night
        hosts = [machine.host for machine in night.machines if machine.host.calls]
        is_connected = len(hosts) == len(night.machines) and not night.network.partitions
        if hosts:
            await night.goal.look(hosts[0])
            await night.reports.look(hosts[0])
        if hosts and night.forge and night.site.rules.has_queue:
            await night.reverts.look(hosts[0])
        # The other node may not have heard of a goal's subtasks.
        for task in list(night.tasks) if hosts else ():
            if hosts[0] is not night.machines[0].host and night.tasks[task] not in night.planned:
                continue
            last = self.shown.get(task)
            if last is None or last["stage"] not in _ENDED or not night.faults_left:
                try:
                    view = self.shown[task] = await hosts[0].do("show", node=task)
                except NotFound:
                    # It was made beyond a partition, which may have only just healed.
                    if night.network.agrees():
                        raise
                    continue
                if last is None or _state(last) != _state(view):
                    night.log("show", f"{task}: {_state(view)}")
        suspicions = dict(self._suspicions()) if is_connected else {}
        now_s = night.clock.now()
        self._suspect_since_s = {it: self._suspect_since_s.get(it, now_s) for it in suspicions}
        for (invariant, task), limit_s in suspicions.items():
            self._require(now_s - self._suspect_since_s[invariant, task] < limit_s, invariant, task)

    def _suspicions(self):
        """Yield the invariants that look broken for a task, and for how long they may."""
        night = self.night
        holder = "a.land" if night.options.has_lander else "a.work"
        landers = [
            process
            for machine in night.machines
            for process in machine.processes
            if process.has_begun and (night.options.route != "mesh" or process.name == holder)
            if process.name != "a.review"
        ]
        codes = {task: it["wait"]["code"] for task, it in self.shown.items() if it["wait"]}
        done = {it["title"] for it in self.shown.values() if it["stage"] == "done"}
        is_busy = "checking" in codes.values() or any(it.busy for it in night.machines)
        # A lander that waits for the push rate is not free.
        is_busy |= night.push_rates.is_reached
        yield from night.push_rates.suspicions(codes)
        if night.forge and not night.faults_left:
            yield from night.forge.suspicions(self.shown)
        for task, code in codes.items():
            is_first = done.issuperset(night.tasks[task].after)
            if code == "queued" and landers and is_first and not is_busy:
                yield ("a delivery that is not landing shows why", task), SILENT_S_MAX
            if code in {"queued", "checking"} and is_first and not landers:
                yield ("a dead lander is a waiting reason", task), LIVENESS_S_MAX
            if code == "no_lander" and landers:
                yield ("a running lander is not reported as missing", task), LIVENESS_S_MAX

    # -- the morning ----------------------------------------------------------------------------

    async def audit(self):
        night = self.night
        with trio.move_on_after(120):
            while not night.network.agrees():  # noqa: ASYNC110
                await trio.sleep(1)
        self._require(night.network.agrees(), "the nodes agree in the end", "their logs differ")
        await self._look()
        is_mesh = night.options.route == "mesh"
        where, tip = (night.machines[0].clone, "mesh/main") if is_mesh else (night.origin, "main")
        landings = self._landings(where, tip)
        night.reverts.audit(where, tip)
        await night.reports.audit(landings)
        files = night.git(where, "ls-tree", "--name-only", tip).split()
        lines = night.git(where, "cat-file", "blob", f"{tip}:shared").split()
        for task, view in self.shown.items():
            self._audit_task(night.tasks[task], view, landings[task], files, lines)
            night.reviews.audit(night.tasks[task], view, files)
            night.other_checks.audit(view)
            night.weakened.audit(view)
            night.changed_checks.audit(view, where)
            night.generated.audit(view, where)
            # Nobody commits to a task's branch, or approves with notes.
            left_out = [flag for flag in view["flags"] if flag["code"] == "left_out"]
            self._require(not left_out, "only a person's work is flagged as left out", left_out)
        await night.corrections.audit(self.shown, files)
        await night.refusals.audit(files)
        self._require(
            not any(name.startswith(BREAKS_CHECK) for name in files),
            "the target passes in the end",
            files,
        )
        for machine in night.machines:
            self._audit_machine(machine)
        for leftover in self._leftovers():
            night.violate("nothing is left behind", leftover)
        if night.site is not None:
            night.forge.audit()

    def _landings(self, where, tip):
        """Judge each commit that a task has put on the target, and count those of each task."""
        night, landings = self.night, Counter()
        passed = {run.tree for run in night.checks if run.cause is None}
        ids = {task.title: key for key, task in night.tasks.items()}
        layout = "--format=%H %T %(trailers:key=Mesh-Task,valueonly,separator=%x20)"
        for line in night.git(where, "log", "--first-parent", layout, tip).split("\n")[:-1]:
            commit, tree, *tasks = line.split()
            if night.forge and commit in night.forge.merges:
                landings[ids.get(night.forge.merges[commit])] += 1
            elif commit not in {
                *night.people.own_commits,
                *(night.site.rebased if night.site else ()),
            }:
                self._require(len(tasks) == 1, "each landing names its task", line)
                self._require(tree in passed, "only a tree that has passed lands", line)
                landings.update(tasks)
        return landings

    def _audit_task(self, task, view, landings, files, lines):
        name, night = f"{task.title} is {view['stage']} and has {landings} landings", self.night
        self._require(landings <= 1, "no task lands twice", name)
        is_reported = view["landing"] is not None
        self._require(is_reported or not landings, "every landing is on record", name)
        if view["stage"] != "done":
            is_dropped = task not in night.planned and night.goal.may_drop_subtasks
            self._require(
                view["id"] in self.cancelled or is_dropped, "every task is done or cancelled", name
            )
            return
        is_carried = night.stacks.is_carried(task.title)
        has_work = task.title in files and (task.title in lines or not task.shares)
        self._require(
            (landings or is_carried) and has_work, "a task that is done is on the target", name
        )
        status = is_reported and view["landing"]["status"]
        is_checked = status == "checked" or (status == "merged" and night.site is not None)
        is_checked |= is_carried and status == "no_changes"
        self._require(is_checked, "a checked landing reads as checked", f"{name}: {status}")
        is_allowed = view["id"] in night.people.approved or not (
            task.is_protected or night.options.has_gate
        )
        self._require(is_allowed, "what needs a person's approval waits for it", name)

    def _branches_of_done_tasks(self, folder):
        """Return those branches, except the ones with work that did not land, which are kept."""
        night, left = self.night, []
        listed = night.git(folder, "for-each-ref", "--format=%(refname:lstrip=2)", "refs/heads")
        for task, view in self.shown.items():
            landing = view["landing"] if view["stage"] == "done" else None
            for name in listed.split() if landing else ():
                if name.startswith(f"mesh/{task[:8]}"):
                    holders = landing["commit"], self._delivered[task]
                    own = night.git(folder, "rev-list", "--ignore-missing", name, "--not", *holders)
                    left += [name] * (not own or name.endswith((".checkpoint", ".probe")))
        return left

    def _leftovers(self):
        night = self.night
        for machine in night.machines:
            for task, view in self.shown.items():
                if (machine.clone / ".worktrees" / task[:8]).exists():
                    yield f"the worktree of {task} on {machine.name}"
                # A person who has taken a delivery back is shown that ended claim.
                if view["stage"] == "done" and view["claim"] and view["claim"]["lease"] != "over":
                    yield f"a claim on {task}"
            for branch in self._branches_of_done_tasks(machine.clone):
                yield f"the branch {branch} on {machine.name}"
            if not all(map(night.reuse.is_spare, machine.clone.parent.glob("**/checks/*-*"))):
                yield f"a check folder on {machine.name}"
        for branch in self._branches_of_done_tasks(night.origin):
            yield f"the branch {branch} on the server"
        for number, pull in night.site.pulls.items() if night.site else ():
            if pull["state"] == "open":
                yield f"pull request #{number}"
        yield from night.stacks.leftovers()

    def _audit_machine(self, machine):
        night, name = self.night, machine.name
        changes = night.git(machine.clone, "status", "--porcelain")
        self._require(not changes, "the user's checkout is not touched", f"{name}: {changes}")
        for line in machine.host.calls.node.home.log_path.read_text().splitlines():
            entry = json.loads(line)
            # An alert names its check, and is about the faults.
            is_failure = entry["level"] == "error" and "check" not in entry
            self._require(not is_failure, "no node has an internal error", line)


def _state(view):
    wait = view["wait"]
    reason = wait and f"{wait['code']}{'!' * wait['needs_person']} ({wait['message'][:100]})"
    return f"{view['stage']} {reason or ''}".strip()
