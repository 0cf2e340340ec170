"""
The seven invariants of a swarm, judged by the ledger.

A node is asked only for what is compared with the ledger: a task's stage, runs and cost, and
whether a claim has expired.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from operator import attrgetter

import trio

from mesh.api.socket.client import NodeError
from mesh.core.errors import NotFound
from mesh.core.limits import BEAT_MS
from mesh.features.agents.attempts import ATTEMPTS_LISTED_MAX
from mesh.swarm.offers import is_holder_unresponsive
from mesh.worknode.syntax.text import id_bytes
from tests.nights.swarm.draw import Worker
from tests.nights.swarm.ledger import SYNC_S, End

RECORDED = "each call of a handler is a recorded run"
ALONE = "no task runs beside itself on one machine"
CAUSE = "a task runs again only for a named cause"
COST = "the recorded cost is the provider's"
STOP = "after a stop, each job makes at most one more request"
SOUND = "no sound task fails while a healthy worker could do it"
TAKEOVER = "an expired claim is taken over within two heartbeats"
WAIT = "each wait ends, or has logged its cause"

BEAT_S = BEAT_MS / 1_000
#: All work must finish this long after the last fault. A paused worker probes every ten minutes.
CALM_S_MAX = 1_500
#: How long a wait may take to end after its task, or to log why it does not.
SILENT_S_MAX = 25
#: A program reports the end of a run within this time, if its node is up.
REPORT_S = 1
#: A handler is called at most this long after its claim, which waits for peers to confirm it.
CONFIRM_S = 6
#: The SDK waits this long for a node that is down, and then ends the program.
RECONNECT_S = 60
#: A task may run again beside a plain handler whose claim has ended this long ago.
HELD_S = 12
#: A job that a 429 has cost returns after this time.
WITHHELD_S = 60
#: In an outage with more open tasks than this, all but a few tasks outlast it.
BACKLOG_MIN, FEW = 20, 3
_LOOK_S = 2
_ENDED = {"done", "failed", "cancelled"}
#: What the log says of each cause that only a person can end.
_WORDS = {
    "brake": "pause|resume",
    "budget": "budget",
    "question": "question|answer",
    "prerequisite": "failed|cancelled|waive|redrive",
}


class Judge:
    def __init__(self, night):
        self.night, self.ledger = night, night.ledger
        self.all_ended = trio.Event()
        #: The requests that were begun after a stop, by the stop and the call or program.
        self._late = Counter()
        self._suspect_since_s = {}

    def _require(self, holds, invariant, detail):
        if not holds:
            self.night.violate(invariant, detail)

    # -- calls ----------------------------------------------------------------------------------

    def before_call(self, call):
        for earlier in self.ledger.calls[call.input.name]:
            if earlier.machine is call.machine:
                self._require(earlier.attempt != call.attempt, RECORDED, f"{call} is called twice")
                is_alone = earlier.end or self._is_left_behind(earlier)
                self._require(is_alone, ALONE, f"{call} starts beside {earlier}")
            if not earlier.is_superseded:
                cause = self._cause_of_rerun(earlier, call)
                self._require(
                    cause,
                    CAUSE,
                    f"{call} follows {earlier}, which has {earlier.end or 'not ended'}",
                )
                self.night.log("judge", f"{earlier} is repeated: {cause}")
                earlier.is_superseded = True

    def _is_left_behind(self, call):
        """Whether the guarantees let a task run beside this call, since no thread can be ended."""
        program = call.program
        if program.process.is_dead:
            return True
        if program.spec.kind != "plain":
            return False
        # A program that ends gives its tasks back without waiting for their threads.
        if self._is_ending(program):
            return True
        ends_s = [it.began_s for it in self._stops_during(call) if it.kind == "cancellation"]
        spans = self.ledger.apart_from_any(call.machine, call.began_s, math.inf)
        ends_s += [it.ended_s - SYNC_S - REPORT_S for it in spans if call.has_rival]
        return min(ends_s, default=math.inf) + HELD_S <= self.night.clock.now()

    def _is_ending(self, program):
        return program.ending_s < math.inf or program.process.is_dead

    def _cause_of_rerun(self, earlier, call):
        """Return the cause, of those in guarantees.md, for which *call* may follow."""
        if self._is_unaware(call, of=earlier):
            earlier.has_rival = call.has_rival = True
            return "the machines were apart"
        if earlier.has_rival:
            return "it has lost to a rival from the time when machines were apart"
        if self._has_ended_with_its_program(earlier):
            return "its program has ended"
        return self._cause_by_end(earlier)

    def _cause_by_end(self, earlier):
        name = earlier.input.name
        match earlier.end:
            case End.RAISED | End.UNSERVED if earlier.input.has_retries:
                return "it has failed"
            case End.RETURNED if self._has_missed_a_question(earlier):
                return "a question from the time when machines were apart has blocked its task"
            case End.SNOOZED:
                return "it was snoozed"
            case End.ASKED if name in self.ledger.answered_s or name in self.ledger.timing_out:
                return "its question is answered"
            case End.STOPPED | End.ASKED:
                return self._cause_of_stop(earlier)
        if self.ledger.reopened[name]:
            self.ledger.reopened[name] -= 1
            return "a person has reopened it"
        # A task has no result from a run that ended while its swarm was cancelled. Under the brake
        # a result and a `Fail` stand, but no other error does.
        stands = earlier.end not in {End.RAISED, End.UNSERVED}
        kinds = (it.kind for it in self._stops_during(earlier))
        return next((kind for kind in kinds if not (kind == "brake" and stands)), None)

    def _has_missed_a_question(self, call):
        """Whether another machine had asked, and has been apart from then until *call* began."""
        return any(
            span.began_s <= other.ended_s and call.began_s <= span.ended_s
            for other in self.ledger.calls[call.input.name]
            if other.end is End.ASKED and other.machine is not call.machine
            for span in self.ledger.apart(call.machine, other.machine, other.ended_s, math.inf)
        )

    def _is_unaware(self, call, *, of):
        """Whether a call's machine never heard of the claim *of*, or saw its lease expire."""
        if call.machine is of.machine:
            return False
        for span in self.ledger.apart(call.machine, of.machine, call.began_s - CONFIRM_S, math.inf):
            has_missed_claim = span.began_s <= of.began_s
            has_missed_end = span.began_s <= of.ended_s + REPORT_S
            # The last of three missed heartbeats may have been due just after the span began.
            if has_missed_claim or (has_missed_end and call.began_s >= span.began_s + 2 * BEAT_S):
                return True
        return False

    def _has_ended_with_its_program(self, call):
        """Whether a program ended during a call, or before its node could hear how that ended."""
        machine, reported_s = call.machine, call.ended_s + REPORT_S
        for span in self.ledger.apart(machine, machine, call.ended_s, reported_s):
            reported_s = span.ended_s + REPORT_S
            if span.ended_s - call.ended_s > RECONNECT_S:
                return True
        is_ending = self._is_ending(call.program)
        return call.end is End.DIED or (
            is_ending and min(call.program.ending_s, self.night.clock.now()) <= reported_s
        )

    def _stops_during(self, call):
        stops = (it for it in self.ledger.stops if call.input.name in it.names)
        return [
            stop
            for stop in stops
            if stop.began_s <= call.ended_s + REPORT_S
            and not self._was_lifted_before(stop.machine, stop.ended_s, call)
        ]

    def _was_lifted_before(self, machine, lifted_s, call):
        spans = self.ledger.apart(machine, call.machine, lifted_s, lifted_s + SYNC_S)
        return max((lifted_s + SYNC_S, *(it.ended_s for it in spans))) < call.began_s

    def _cause_of_stop(self, call):
        ledger, batch = self.ledger, self._batch_of(call.input)
        if stops := self._stops_during(call):
            return stops[0].kind
        spans = ledger.apart_from_any(call.machine, call.began_s - CONFIRM_S, call.ended_s)
        for span in spans:
            if span.began_s <= call.began_s or call.ended_s >= span.began_s + 2 * BEAT_S:
                return "its claim was lost while machines were apart"
        raised_s = ledger.raised_s.get(batch.name, math.inf)
        if batch.limit and not self._was_lifted_before(self.night.machines[0], raised_s, call):
            if ledger.charged(batch.name, call.ended_s) >= batch.limit:
                return "the budget was used up"
            if spans:
                return "its machine's share of the budget was used up"
        return None

    def _batch_of(self, input_):
        return next(it for it in self.night.batches if it.name == input_.batch)

    # -- stops ----------------------------------------------------------------------------------

    def _stops_known(self, input_, machine):
        """Return the stops of an input that have reached a machine, with their kinds."""
        ledger, batch = self.ledger, self._batch_of(input_)
        known = {
            stop: stop.kind
            for stop in ledger.stops
            if input_.name in stop.names and stop.ended_s == math.inf and not stop.may_be_replaced
            if ledger.has_reached(stop.machine, machine, stop.given_s)
        }
        is_limited = batch.limit and batch.name not in ledger.raised_s
        if is_limited and ledger.spent_as_known(batch.name, machine) >= batch.limit:
            known[batch.name] = "budget"
        return known

    def before_request(self, call):
        worker = call.program.spec
        # A handler that swallows `Stopped` is ended by its next call on the task.
        allowed = 2 if worker.is_stubborn else 1
        for stop, kind in self._stops_known(call.input, call.machine).items():
            if kind in {"budget", "brake"} and len(call.requests) == 1:
                continue  # For these, a run's first `spend` does not raise.
            self._late.update(((stop, call), (stop, call.program)))
            self._require(self._late[stop, call] <= allowed, STOP, f"{call} ignores the {kind}")
            self._require(
                self._late[stop, call.program] <= allowed * worker.jobs,
                STOP,
                f"{call.program.process.name} starts more work despite the {kind}",
            )

    # -- all night ------------------------------------------------------------------------------

    async def watch(self):
        """Return once the faults are over and all work has finished."""
        night, calm_s, quiet_s = self.night, 0, 0
        # A task whose wait has ended may still be running on a machine that was apart.
        while quiet_s < BEAT_S:
            await trio.sleep(_LOOK_S)
            is_over = len(night.submitted) == len(night.batches)
            if is_over:
                self.all_ended.set()
            is_quiet = is_over and not any(it.running for it in self.ledger.programs)
            is_quiet = is_quiet and not night.faults_left and night.network.agrees()
            quiet_s = quiet_s + _LOOK_S if is_quiet else 0
            calm_s += 0 if night.faults_left else _LOOK_S
            awaited = sorted(name for wait in self._waits() for name in wait.names)
            self._require(calm_s < CALM_S_MAX, WAIT, f"long after the faults, {awaited} are open")
            now_s = night.clock.now()
            suspicions = dict((*self._expired_claims(), *self._silent_waits()))
            self._suspect_since_s = {it: self._suspect_since_s.get(it, now_s) for it in suspicions}
            for suspicion, limit_s in suspicions.items():
                self._require(now_s - self._suspect_since_s[suspicion] <= limit_s, *suspicion)

    def _is_healthy(self, program, began_s, ended_s):
        """Whether a program was a worker whose requests were served throughout this time."""
        if not isinstance(program.spec, Worker):
            return False
        is_alive = program.began_s <= began_s and ended_s < program.ending_s
        return is_alive and self.ledger.is_served(program.spec, began_s, ended_s)

    def _expired_claims(self):
        """Yield a suspicion, with its time limit, for each expired claim that a job could take."""
        ledger, now_s = self.ledger, self.night.clock.now()
        for program in ledger.programs:
            machine = program.process.machine
            if not (machine.host.calls and self._is_healthy(program, now_s, now_s)):
                continue
            # A worker whose latest run has failed may have paused itself.
            may_be_paused = program.last_end not in {None, End.RETURNED}
            if may_be_paused or len(program.running) >= self._jobs_at_least(program):
                continue
            node, own = machine.host.calls.node, {call.input.name for call in program.running}
            if not ledger.apart_from_any(machine, now_s, now_s):
                continue
            for name, task in ledger.ids.items():
                is_expired = self._stage(name, machine) not in {None, *_ENDED} and (
                    is_holder_unresponsive(node.beats, node.replica.store, id_bytes(task))
                )
                if is_expired and name not in own and self._may_start(self.night.inputs[name]):
                    yield (TAKEOVER, f"{program.process.name} leaves {name}"), 2 * BEAT_S

    def _jobs_at_least(self, program):
        """Return the jobs that a worker runs if each 429 has cost it one for a whole minute."""
        jobs, back_s = program.spec.jobs, -math.inf
        for limited_s in program.limited_s:
            back_s = min(max(back_s, limited_s) + WITHHELD_S, limited_s + jobs * WITHHELD_S)
        withheld = math.ceil(max(0, back_s - self.night.clock.now()) / WITHHELD_S)
        return max(1, jobs - withheld)

    def _may_start(self, input_):
        """Whether no stop can be in the way, on any machine."""
        batch = self._batch_of(input_)
        return not batch.limit and not any(input_.name in it.names for it in self.ledger.stops)

    def _stage(self, name, machine):
        """Return the stage of an input's task on a machine; None if it is unknown there."""
        task, calls = self.ledger.ids.get(name), machine.host.calls
        stage = task and calls and calls.node.tasks.stage(id_bytes(task), calls.node.now().wall_ms)
        return stage.value if stage else None

    # -- waits ----------------------------------------------------------------------------------

    def on_outcome(self, wait, name, stage, result):
        if wait.program.process.is_dead:
            return
        self.night.log(wait.program.process.name, f"{name} is {stage}")
        self._require(name in wait.names, WAIT, f"{name} is yielded twice")
        wait.names.discard(name)
        returned = [str(it) for it in self.ledger.calls[name] if it.end is End.RETURNED]
        is_real = result in ({"input": name, "call": call} for call in returned)
        self._require(stage != "done" or is_real, WAIT, f"no handler has returned {result}")
        is_cancelled = any(name in it.names and it.kind != "brake" for it in self.ledger.stops)
        self._require(stage != "cancelled" or is_cancelled, WAIT, f"nobody has cancelled {name}")

    def _waits(self):
        return [it for it in self.ledger.waits if it.names and it.program.ending_s == math.inf]

    def _silent_waits(self):
        now_s = self.night.clock.now()
        for wait in self._waits():
            program, machine = wait.program, wait.program.process.machine
            who, names = program.process.name, sorted(wait.names)
            if machine.host.calls is None:
                continue
            inputs = [self.night.inputs[name] for name in names]
            for it in inputs:
                is_cancelled = "cancellation" in self._stops_known(it, machine).values()
                if is_cancelled or self._stage(it.name, machine) in _ENDED:
                    yield (WAIT, f"{who} waits for {it.name}, which has ended"), SILENT_S_MAX
            # A machine that is apart may believe that a task is still running.
            if self.ledger.apart_from_any(machine, now_s, now_s):
                continue
            causes = [self._needs_a_person(it, machine) for it in inputs]
            if all(causes):
                kinds = sorted(set().union(*causes))
                words = "|".join(_WORDS[kind] for kind in kinds)
                if not any(re.search(words, line) for line in program.logged):
                    yield (WAIT, f"{who} says nothing of the {' or '.join(kinds)}"), SILENT_S_MAX

    def _needs_a_person(self, input_, machine):
        """Return the causes for which an input that is not running cannot go on by itself."""
        calls = self.ledger.calls[input_.name]
        if any(call.end is None for call in calls):
            return set()
        causes = set(self._stops_known(input_, machine).values()) - {"cancellation"}
        has_asked = (
            calls and calls[-1].end is End.ASKED and self._stage(input_.name, machine) != "ready"
        )
        if self.lacks_prerequisite(input_, machine):
            causes.add("prerequisite")
        # An agent may ask again after an answer.
        if has_asked and self.ledger.answered_s.get(input_.name, -math.inf) < calls[-1].began_s:
            # A question that times out needs nobody, but until then it is a true cause to name.
            is_waiting = causes or input_.name not in self.ledger.timing_out
            causes.update(["question"] if is_waiting else [])
        return causes

    def lacks_prerequisite(self, input_, machine):
        is_open = self._stage(input_.name, machine) not in {None, *_ENDED}
        return is_open and self._stage(input_.after, machine) in {"failed", "cancelled"}

    # -- the morning ----------------------------------------------------------------------------

    async def audit(self):
        night, ledger = self.night, self.ledger
        await night.network.agreement()
        host, failed = night.random.choice(night.machines).host, []
        names = {it.host.calls.node.node_key.hex(): it.name for it in night.machines}
        for name, task in ledger.ids.items():
            try:
                view = await host.do("show", node=task)
            except NotFound, NodeError:
                self._require(night.may_prune, RECORDED, f"the task of {name} is gone")
                continue
            if view["kind"] == "pruned_task":
                continue
            runs = {(names[run["node_id"]], run["attempt"]) for run in view["attempts"]}
            # A task that was spared for minutes has more runs than `show` lists.
            is_cut = len(view["attempts"]) >= ATTEMPTS_LISTED_MAX
            last_unlisted = min(attempt for _, attempt in runs) if is_cut else 0
            for call in (it for it in ledger.calls[name] if it.attempt > last_unlisted):
                self._require(
                    (call.machine.name, call.attempt) in runs,
                    RECORDED,
                    f"{call} is not among {runs}",
                )
            self._audit_cost(name, ledger.calls[name], view["usage"])
            if (
                view["stage"] == "failed"
                and night.inputs[name].is_sound
                and night.inputs[name].has_retries
            ):
                failed.append(name)
        root = await host.do("show", node="/")
        used = root["budgets"][0]["used"] if night.may_prune else root.get("usage")
        self._audit_cost("the night", ledger.all_calls(), used)
        self._audit_failures(failed)

    def _audit_cost(self, what, calls, usage):
        recorded = (usage or {}).get("cost_usd") or 0
        charged = sum(len(call.requests) for call in calls)
        # Only a call's last request can have been under way at a stop or a death.
        # A handler that swallows `Stopped` makes one more, which a node that is down cannot record.
        lasts = (call.requests[-2 if call.program.spec.is_stubborn else -1 :] for call in calls)
        under_way = sum(request.spent_s == math.inf for last in lasts for request in last)
        self._require(
            charged - under_way <= recorded <= charged,
            COST,
            f"{what} has ${recorded:g} of ${charged}, of which ${under_way} were under way",
        )

    def _audit_failures(self, failed):
        ledger, despite_backlog = self.ledger, []
        for name in failed:
            calls = ledger.calls[name]
            refused = [call for call in calls if call.end is End.UNSERVED]
            # From the third on, each death of a task's process uses an attempt.
            deaths = sum(call.end is End.DIED for call in calls)
            self._require(refused or deaths >= 3, SOUND, f"{name} has failed without a cause")
            if not refused:
                continue
            last = refused[-1]
            began_s = last.began_s - BEAT_S
            for program in ledger.programs:
                is_apart = ledger.apart(
                    program.process.machine, last.machine, began_s, last.ended_s
                )
                is_able = self._is_healthy(program, began_s, last.ended_s) and not is_apart
                is_able = is_able and not self._awaits_a_probe(program, last)
                self._require(
                    not is_able, SOUND, f"{last} has failed beside {program.process.name}"
                )
            if self._backlog(last.ended_s) > BACKLOG_MIN:
                despite_backlog.append(name)
        self._require(len(despite_backlog) <= FEW, SOUND, f"{despite_backlog} fail in an outage")

    def _awaits_a_probe(self, program, failed):
        """
        Whether nobody could know that a worker was cured, when the call *failed* ended.

        That is so if its latest run was refused, or its latest of that batch, which pauses alone.
        """
        ends = {End.RETURNED, End.RAISED, End.UNSERVED}
        calls = [it for it in self.ledger.all_calls() if it.program is program and it.end in ends]
        calls = sorted(
            (it for it in calls if it.ended_s <= failed.ended_s), key=attrgetter("ended_s")
        )
        of_batch = [it for it in calls if it.input.batch == failed.input.batch]
        return any(it.end is End.UNSERVED for it in (*calls[-1:], *of_batch[-1:]))

    def _backlog(self, at_s):
        """Return how many tasks that had run before this time ran again after it."""
        return sum(
            any(it.began_s < at_s for it in calls) and any(it.began_s > at_s for it in calls)
            for calls in self.ledger.calls.values()
        )
