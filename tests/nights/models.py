"""Ladders of models, quotas with a fallback, and sessions that are resumed or lost."""

from __future__ import annotations

import math
import re
from collections import Counter
from itertools import takewhile
from pathlib import Path
from random import Random

from attrs import define

from mesh.worker.agents.outages import PAUSE_S_MIN
from mesh.worker.agents.run import PROBE

_TOKENS = 9
_LOSSES = ("missing", "too long")


@define
class _Session:
    """*owner* is its machine, task and folder."""

    owner: tuple
    prompts: bytes = b""
    tokens: int = 0
    model: str | None = None


class Models:
    """
    Attributes:
        ladder: The models that are named as options.
        named: The rung that a task names, from 0, by its title.
        quota: From when to when the first agent's ladder is refused.
        is_reworded: Quotas are reported in words that the worker does not know.
        counts: How often a run has `climbed`, `fallen back`, `resumed` or `lost` its session.
    """

    def __init__(self, night):
        self.night, self.random = night, Random(f"{night.seed} models")
        random, agent = self.random, night.options.agent
        self.ladder = ["m0", "m1", "m2"][: random.choice((0, 1, 2, 3)) * bool(agent)]
        self.named = {task.title: 1 for task in night.planned if random.random() < 0.2}
        self.fallback = agent and random.choice((None, f"{agent}:spare", "claude"))
        begin_s = random.uniform(0, 40)
        self.quota = begin_s, begin_s + random.choice((0, 20, 90, math.inf))
        self.loss_rate = random.choice((0, 0.3, 0.6))
        self.is_reworded = Random(f"{night.seed} wording").random() < 0.5
        self.counts, self._sessions, self._programs = Counter(), {}, {}
        self._spent, self._recorded, self._ran = Counter(), {}, {}
        #: The sessions that a worker knows, and the folders that an agent has written in.
        self._resumable, self._furnished = {}, set()
        #: By process and rung: how often it was refused, when it last ran, and the faults left.
        self._refused = {}
        #: The attempts that a process has last been shown, by task.
        self._shown = {}
        #: The session of each attempt whose latest turn has ended with an answer.
        self._answered = {}
        self._last_model = {}

    def with_options(self, arguments):
        options = ["--model", self.ladder[0]] if self.ladder else []
        options += (word for model in self.ladder[1:] for word in ("--escalate", model))
        options += ("--fallback", self.fallback) * bool(self.fallback)
        return [arguments[0], *options, *arguments[1:]]

    async def name_rungs(self, host):
        for key, task in self.night.tasks.items() if len(self.ladder) > 1 else ():
            if task.title in self.named:
                name = self.random.choice(("2", "m1"))
                await host.do("update", node=key, set=[["rung", name]])

    async def run(self, program, script):
        """Play the agent's program and its provider around the model's *script*."""
        if not self.night.options.agent:
            return await script(program)
        agent, model = _choice(program)
        task, self._ran[_attempt(program)] = _attempt(program)[1], model
        self._answered = {
            key: it for key, it in self._answered.items() if key[:2] != _attempt(program)[:2]
        }
        # These agents do not say which model is their default, so no session can return to it.
        if model is None and self._last_model.get(place := (program.machine.name, task, agent)):
            self._resumable.pop(place, None)
        self._last_model[program.machine.name, task, agent] = model
        if agent == "claude" or model == "spare":
            self._judge_fallback(program)
        else:
            self._judge_rung(program, task, model)
            if self._is_refused(program, agent, model):
                return 75 if agent == "custom" else 1
        if program.stdin == PROBE.encode():
            return self._answer_probe(program)
        # Each review is a task of its own, but those of one task's deliveries share a session.
        if (title := program.environment["MESH_TASK_TITLE"]).startswith("Check: "):
            task = title
        if agent == "custom":
            self._use_folder(program, task)
        elif not self._open_session(program, agent, task):
            return 1
        return await script(program)

    def charge(self, program, tokens):
        """Count a request; return its session, and all that this has used."""
        key = self._programs[program]
        self._sessions[key].tokens += tokens
        self._spent[_attempt(program)[1]] += tokens
        return key, self._sessions[key].tokens

    def answer(self, program, text):
        agent = _choice(program)[0]
        if agent == "custom":
            program.print(text)
            return
        self._answered[_attempt(program)], total = self.charge(program, _TOKENS)
        if agent == "claude":
            usage = {"modelUsage": {"any": {"inputTokens": total}}}
            program.print({"type": "result", "result": text, **usage})
            return
        program.print({"type": "item.completed", "item": {"type": "agent_message", "text": text}})
        program.print({"type": "turn.completed", "usage": {"input_tokens": total}})

    # -- models ---------------------------------------------------------------------------------

    def refuse(self, program):
        message = "Come back tomorrow." if self.is_reworded else "You've hit your usage limit."
        program.print({"type": "turn.failed", "error": {"message": message}})

    def _answer_probe(self, program):
        if program.machine.ills["quota"]:
            self.refuse(program)
            return 1
        # The quota has ended just after the third refusal, which no worker can know.
        self.night.agent.at_fault.add(_attempt(program)[:2])
        program.print({"type": "item.completed", "item": {"type": "agent_message", "text": "Yes"}})
        program.print({"type": "turn.completed"})
        return 0

    def _judge_rung(self, program, task, model):
        night = self.night
        if len(self.ladder) < 2 or task not in night.tasks:
            if model not in (self.ladder or [None]):
                night.violate("only a listed model runs", str(model))
            return
        attempts = self._shown.get((program.process, task), ())
        first = self.named.get(night.tasks[task].title, 0)
        outcomes = (attempt["outcome"] for attempt in reversed(attempts))
        since = takewhile(lambda outcome: outcome not in {"done", "delivered"}, outcomes)
        due = first + sum(outcome in {"failed", "rejected"} for outcome in since)
        self.counts["climbed"] += due > first
        if model != self.ladder[min(due, len(self.ladder) - 1)]:
            night.violate("each failure of its own moves a task up one rung", f"{task}: {model}")

    def _is_refused(self, program, agent, model):
        night, ills = self.night, program.machine.ills
        is_over = bool(self.fallback) and self.quota[0] <= night.clock.now() < self.quota[1]
        is_ill = agent == "codex" and (ills["quota"] or ills["no_model"])
        key = program.process, model
        count = self._refused.get(key, (0,))[0] + bool(is_over or is_ill)
        self._refused[key] = count, night.clock.now(), night.faults_left
        if is_over:
            night.log(program.machine.name, f"the quota of {agent} {model} is used up")
            self.refuse(program)
            if self.is_reworded:
                # The worker cannot tell this from a damaged session, and tries a new one.
                self._resumable.pop((*_attempt(program)[:2], agent), None)
        return is_over

    def _judge_fallback(self, program):
        self.counts["fallen back"] += 1
        night, now_s = self.night, self.night.clock.now()
        tries = [it for (process, _), it in self._refused.items() if process is program.process]
        # A fault can hold back the end of the attempt that was refused.
        if not any(
            count and (had_faults or now_s < last_s + PAUSE_S_MIN * 2 ** (count - 1) + 30)
            for count, last_s, had_faults in tries
        ):
            night.violate("a fallback runs only while the first choice is down", str(tries))

    # -- sessions -------------------------------------------------------------------------------

    def _use_folder(self, program, task):
        folder = Path(program.environment["MESH_TASK_STATE_DIR"])
        # A goal has one folder for its planner and one for its judge, and reviews go by title.
        has_several = task == self.night.goal.id or task.startswith("Check: ")
        key = program.machine.name, task, has_several and folder
        if [path.name for path in folder.iterdir()] != [task] * (key in self._furnished):
            self.night.violate("a custom agent's folder lasts, and is its task's alone", task)
        (folder / task).touch()
        self._furnished.add(key)

    def _open_session(self, program, agent, task):
        night, argv, name = self.night, program.argv, program.machine.name
        owner = name, task, program.folder
        key = argv[-2] if "resume" in argv else argv[-1] if "--resume" in argv else None
        due = self._resumable.pop((name, task, agent), None)
        model = _choice(program)[1]
        if key is not None and model is None and self._sessions[key].model:
            night.violate("a resumed session runs on the chosen model", task)
        if due not in (None, key) and task in night.tasks:
            night.violate("a later run on the same machine resumes its session", task)
        if key is None:
            self._sessions[key := f"s{len(self._sessions)}"] = _Session(owner)
        elif self._sessions[key].owner != owner:
            night.violate("a session stays with its task and role", f"{task}: {key}")
        elif self.random.random() < self.loss_rate:
            self._lose(program, agent, key)
            return False
        else:
            self.counts["resumed"] += 1
            night.log(name, f"resumes the session {key}")
        self._programs[program], session = key, self._sessions[key]
        # A whole prompt replaces the earlier ones. Anything less adds to them.
        if is_news := b"Any section below replaces" in program.stdin:
            sections, lines = (
                re.split(rb"(?m)^(?=## )", session.prompts),
                program.stdin.split(b"\n"),
            )
            replaced = {it for it in lines if it.startswith(b"## ") and b"(update)" not in it}
            session.prompts = b"".join(it for it in sections if it.split(b"\n")[0] not in replaced)
        if is_news or b"## How to finish" not in program.stdin:
            program.earlier, program.stdin = session.prompts, session.prompts + program.stdin
        session.prompts, session.model = program.stdin, model
        program.print({"type": "thread.started", "thread_id": key, "session_id": key})
        return True

    def _lose(self, program, agent, key):
        self.counts["lost"] += 1
        loss, message = self.random.choice(_LOSSES), "Prompt is too long"
        self.night.log(program.machine.name, f"the session {key} is {loss}")
        if loss == "too long" and agent == "claude":
            program.print({"type": "result", "is_error": True, "result": message})
        elif loss == "too long":
            program.print({"type": "turn.failed", "error": {"message": message}})

    def note_reply(self, operation, response):
        if operation == "show" and "attempts" in (task := response.get("data", {})):
            self._shown[self.night.clock.process, task["id"]] = task["attempts"]

    def judge_call(self, machine, operation, given):
        key = machine.name, given.get("node"), given.get("attempt")
        if operation != "usage_record" or key not in self._ran:
            return
        night, task, tokens = self.night, given["node"], given.get("input_tokens") or 0
        if given.get("model") != self._ran[key]:
            night.violate("each run records its model", f"{task}: {given.get('model')}")
        self._recorded[key] = tokens
        if sum(n for other, n in self._recorded.items() if other[1] == task) > self._spent[task]:
            night.violate("usage is counted once", task)
        if tokens and key in self._answered:
            self._resumable[machine.name, task, given["agent"]] = self._answered.pop(key)


def _choice(program):
    name = Path(program.argv[0]).name
    return name if name in {"claude", "codex"} else "custom", program.environment.get("MESH_MODEL")


def _attempt(program):
    task, attempt = (program.environment[f"MESH_TASK_{name}"] for name in ("ID", "ATTEMPT"))
    return program.machine.name, task, int(attempt)
