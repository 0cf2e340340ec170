"""The generated handler, its provider, and the ledger that both write."""

import contextvars
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial
from itertools import count
from random import Random

import anyio
import anyio.lowlevel

import mesh
from tests.mesh.api.sdk.handlers.draw import ITEMS

#: The turns of the event loop after which a try is cancelled, unless the provider has answered.
_TIMEOUT_TURNS = 50
_STOP_S_MAX = 60
#: Long enough for a wait to end its run.
WAIT_S = 0.2


class Outage(Exception):
    """Like a client's error, it cannot be made from its `args`."""

    def __init__(self, *, status, item):
        super().__init__(f"status {status} for {item}")
        self.status = status
        self.item = item


class Killed(mesh.Fail):
    """Unwinds a run whose process is dead. Nothing that it does from then on reaches the node."""


class Ledger:
    """What has really happened to one task, in all its runs."""

    def __init__(self, case):
        self.case = case
        self.random = Random(f"{case.seed} people")
        self.cuts = {cut.point: cut.kind for cut in case.cuts}
        self.points = count(1)
        self.serials = count(1)
        self.runs = []
        self.tries = Counter()
        #: The effects by action and item, and how many of them a run was cut off from.
        self.effects = Counter()
        self.cut_off = Counter()
        #: The yeses and their actions, by the draft that the person has read.
        self.yeses = Counter()
        self.actions = Counter()
        #: The draft that a person has read with each question, by its id.
        self.read = {}
        #: The messages that a node has accepted, and those that each item has got in any run.
        self.sent = set()
        self.received = defaultdict(set)
        #: When each wait was first called, by its name.
        self.waits_began_s = {}
        #: The messages that one run has got twice, and the waits that have ended early.
        self.repeated_messages = []
        self.early_waits = []
        #: What a call has got that was another's.
        self.mix_ups = []
        self.trace = []
        #: Read by the steps whose item is hidden.
        self.page = None


class Shop:
    """An object that a step's method takes its item from."""

    current = None

    def act(self, run, action):
        return run.provide(action, self.current)


class Run:
    """One call of the handler. For plain code, its coroutines never suspend."""

    def __init__(self, ledger, task, *, is_plain, pause):
        self.ledger = ledger
        self.case = ledger.case
        self.task = task
        self.is_plain = is_plain
        self.is_dead = False
        self.is_cut = False
        #: The step records that are on their way to the node when the run is given up.
        self.late_records = None
        #: The drafts of the confirmations that have ended this run, by their texts.
        self.asked = {}
        self._pause = pause
        self._awaits_stop = False
        self._unreturned = Counter()
        self._answered = set()
        self._errors = []
        self._messages = []
        self._receipts = {}
        ledger.runs.append(self)

    async def handle(self):
        self._log("starts")
        try:
            await self._handle()
        except BaseException as error:
            self._log(f"ends with {error!r}")
            # A task group cancels the steps beside an error.
            is_outage = isinstance(error, BaseExceptionGroup) and error.subgroup(Outage)
            if self.is_cut or is_outage:
                self.ledger.cut_off += self._unreturned
            raise
        return self._receipts

    async def _handle(self):
        left, self._receipts, self._messages = self.task.input or (ITEMS, {}, [])
        if self.task.input is None:
            await self._step("plan", "plan", "all", passing="direct")
        due = left[:1] if self.case.restarts else left
        items = [it for it in due if not (self.case.shrinks and self.ledger.effects["pay", it])]
        await getattr(self, f"_in_{self.case.place}")(items)
        if self.case.restarts and left:
            await self._point()
            await self._sdk(self.task.restart, [left[1:], self._receipts, self._messages])
        if self._errors:
            raise ExceptionGroup("some payments have failed", self._errors)
        await self._step("report", "report", "all", passing="direct")
        await self._confirm("Close the ticket?", "the ticket")
        await self._point()

    # -- where the items are handled ------------------------------------------------------------

    async def _in_loop(self, items):
        for item in items:
            await self._work(item)

    async def _in_nested(self, items):
        for item in items:
            await self._enclosed(item, partial(self._work, item))

    async def _in_in_turn(self, items):
        for item in items:
            await self._together([partial(self._work, item)])

    async def _in_parallel(self, items):
        shuffled = Random(f"{self.case.seed} {len(self.ledger.runs)}").sample(items, len(items))
        await self._together([partial(self._work, item) for item in shuffled])

    async def _in_lost_pool(self, items, *, keeps_context=False):
        for item in items:
            work = [partial(self._work, item)]
            await self._enclosed(item, partial(self._together, work, keeps_context=keeps_context))

    async def _in_context_pool(self, items):
        await self._in_lost_pool(items, keeps_context=True)

    async def _enclosed(self, item, work):
        async def handle_item():
            await work()
            return self._receipts.get(item)

        function = (lambda: finish(handle_item())) if self.is_plain else handle_item
        if receipt := await self._sdk(self.task.step, f"handle {item}", function):
            self._receipts[item] = receipt

    async def _together(self, works, *, keeps_context=False):
        if not self.is_plain:
            async with anyio.create_task_group() as group:
                for work in works:
                    group.start_soon(work)
            return
        # Without this, one thread of the pool could take all items in turn.
        all_started = threading.Barrier(len(works) or 1)

        def in_thread(work):
            all_started.wait()
            return finish(work())

        with ThreadPoolExecutor(len(works) or 1) as pool:
            start = [contextvars.copy_context().run] if keeps_context else []
            futures = [pool.submit(*start, in_thread, work) for work in works]
        for future in futures:
            future.result()

    # -- one item -------------------------------------------------------------------------------

    async def _work(self, item):
        extra = self.case.extra
        draft = None
        if self.case.wait == "sleep" or self.case.receives:
            await self._wait(f"wait for {item}", item)
        if extra in {"own_text", "same_text"}:
            draft = await self._item_step("draft", item)
            text = f"Pay {item}?" if extra == "own_text" else "Pay the next?"
            if not await self._confirm(text, draft):
                return
        if receipt := await self._pay(item, draft):
            self._receipts[item] = receipt
            if extra == "ask_after" and await self._confirm("Send its receipt?", receipt):
                await self._item_step("send", item, approved=receipt)
            if extra == "second_step":
                await self._item_step("ship", item)

    async def _pay(self, item, draft):
        control = self.case.control
        pay = partial(self._item_step, "pay", item, approved=draft)
        if control in {"retry", "retry_503", "retry_and_log", "timeout"}:
            return await self._retried(item, partial(self._timed, item, pay))
        try:
            return await pay()
        except Outage as error:
            return await self._after_outage(error, item, draft)
        finally:
            if control == "finally" and not self.task.is_lost and not self.asked:
                await self._item_step("log", item)

    async def _retried(self, item, pay):
        for number in range(3):
            try:
                return await pay()
            except TimeoutError:
                continue
            except Outage as error:
                if self.case.control == "retry_503" and error.status != 503:
                    break
                if self.case.control == "retry_and_log":
                    await self._item_step(f"log {number}", item)
                if self.case.wait == "back_off":
                    await self._wait(f"back off {number} for {item}", item)
        return None

    async def _timed(self, item, pay):
        if self.case.control != "timeout":
            return await pay()

        async def time_out():
            for _ in range(_TIMEOUT_TURNS):
                await anyio.lowlevel.checkpoint()
            # Otherwise the wait for a stop could use up a try that has called no step.
            if item not in self._answered and not self._awaits_stop:
                scope.cancel()

        self._answered.discard(item)
        scope = anyio.CancelScope()
        try:
            async with anyio.create_task_group() as timer:
                timer.start_soon(time_out)
                with scope:
                    receipt = await pay()
                timer.cancel_scope.cancel()
        except BaseExceptionGroup as group:
            raise group.exceptions[0] from None
        if scope.cancelled_caught:
            raise TimeoutError
        return receipt

    async def _after_outage(self, error, item, draft):
        match self.case.control:
            case "other_args":
                return await self._item_step("pay", item, action="credit", approved=draft)
            case "other_name":
                return await self._item_step("credit", item, approved=draft)
            case "error_ask":
                await self._confirm("It has failed. Go on without it?", f"skip {item}")
            case "collect" if self.case.place in {"loop", "in_turn", "parallel"}:
                self._errors.append(error)
            case "undo":
                await self._item_step("undo", item)
                raise error
            case "plain" | "finally":
                raise error
        return None

    # -- calls on the task ----------------------------------------------------------------------

    async def _item_step(self, name, item, *, action=None, approved=None):
        full_name = f"{name} {item}" if self.case.has_own_names else name
        passing = self.case.passing
        return await self._step(full_name, action or name, item, passing=passing, approved=approved)

    async def _step(self, name, action, item, *, passing, approved=None):
        await self._point()
        self.ledger.page = item
        _APPROVED.set(approved)
        shop = Shop()
        shop.current = item
        call = {
            "direct": (self.provide, action, item),
            "closure": (lambda: self.provide(action, item),),
            "self": (shop.act, self, action),
            "hidden": (lambda: self.provide(action, self.ledger.page),),
        }[passing]
        if passing == "direct":
            # The run's own attributes change between two tries.
            call = (Run.provide, self, action, item)
            if self.case.uses_partial:
                call = (partial(*call),)
        try:
            value = await self._sdk(self.task.step, name, *call)
        except Outage as error:
            self._require(error.item == item, f"{name} of {item} raises {error}")
            raise
        if not self.is_dead:
            self._unreturned.pop((_effect(action), item), None)
            is_own = value.rpartition(" #")[0] == f"{action} {item}"
            self._require(is_own, f"{action} of {item} gets {value}")
        return value

    async def _confirm(self, text, draft):
        await self._point()
        is_known = False
        try:
            is_confirmed = await self._sdk(self.task.confirm, text)
            is_known = True
        except mesh.Fail:
            is_known = True
            raise
        finally:
            if not is_known:
                self.asked.setdefault(text, draft)
        is_own_yes = not is_confirmed or self.ledger.yeses[draft]
        self._require(is_own_yes or self.is_dead, f"{draft} gets a yes that was not for it")
        return is_confirmed

    async def _wait(self, name, item):
        await self._point()
        ledger = self.ledger
        wait_s = 0 if self.case.wait == "tie" else WAIT_S
        call = {
            "receive": (self.task.receive,),
            "timed_receive": (self.task.receive, wait_s),
            "race": (self._race, wait_s),
            "tie": (self._race, wait_s),
        }.get(self.case.wait, (self.task.sleep, wait_s))
        if self.case.names_its_waits and self.case.passes_names:
            call = (partial(*call, name=name),)
        elif self.case.names_its_waits:
            call = (self.task.step, name, *call)
        began_s = ledger.waits_began_s.setdefault(name, time.time())
        message = await self._sdk(*call)
        if self.is_dead:
            return
        self._log(f"{name} ends with {message}")
        if message is None and time.time() < began_s + wait_s - 0.01:
            ledger.early_waits.append(f"{name} ends early")
        elif message in self._messages:
            ledger.repeated_messages.append(f"{name} gets {message} again")
        elif message is not None:
            self._messages.append(message)
            ledger.received[item].add(message)

    async def _race(self, wait_s, **name):
        """Return the next message, or None if a sleep ends first."""
        outcomes = []

        async def rival(wait):
            outcomes.append(await wait)
            group.cancel_scope.cancel()

        waits = [self.task.sleep(wait_s, **name), self.task.receive(**name)]
        try:
            async with anyio.create_task_group() as group:
                for wait in waits:
                    group.start_soon(rival, wait)
        except BaseExceptionGroup as errors:
            raise errors.exceptions[0] from None
        finally:
            for wait in waits:
                wait.close()
        return next(filter(None, outcomes), None)

    async def _sdk(self, method, *arguments):
        result = method(*arguments)
        return result if self.is_plain else await result

    def _require(self, holds, mix_up):
        if not holds:
            self._log(mix_up)
            self.ledger.mix_ups.append(mix_up)

    # -- the provider ---------------------------------------------------------------------------

    def provide(self, action, item):
        providing = self._provide(action, item)
        return finish(providing) if self.is_plain else providing

    async def _provide(self, action, item):
        ledger = self.ledger
        approved = _APPROVED.get()
        self._answered.add(item)
        await self._point()
        ledger.tries[action, item] += 1
        failing = {"pay": self.case.outages.get(item, ()), "report": [self.case.report_fails]}
        if ledger.tries[action, item] in failing.get(action, ()):
            self._log(f"{action} {item} fails")
            if action == "pay" and self.case.control == "timeout":
                self._answered.discard(item)
                await self._hang(item)
            raise Outage(status=503, item=item)
        value = f"{action} {item} #{next(ledger.serials)}"
        self._log(value)
        ledger.effects[_effect(action), item] += 1
        self._unreturned[_effect(action), item] += 1
        if approved:
            ledger.actions[approved] += 1
        if not self.is_plain:
            # The reply takes a moment, in which another branch may ask its question.
            await anyio.sleep(0.002)
        await self._point(is_after_effect=True)
        return value

    async def _hang(self, item):
        for _ in range(3 * _TIMEOUT_TURNS):
            await anyio.lowlevel.checkpoint()

    async def _point(self, *, is_after_effect=False):
        """A place at which the run can be interrupted."""
        if not self.is_dead and (kind := self.ledger.cuts.pop(next(self.ledger.points), None)):
            self._log(kind)
            self.is_cut = True
            if kind == "stop":
                await self._await_stop()
                return
            self.is_dead = True
            if kind == "late" and is_after_effect:
                self.late_records = []
                return
        if self.is_dead:
            raise Killed("killed")

    async def _await_stop(self):
        self._pause(self.task)
        self._awaits_stop = True
        with nullcontext() if self.is_plain else anyio.fail_after(_STOP_S_MAX):
            while not (self.task.is_lost or self.task.is_ended or self.asked):
                if self.is_plain:
                    threading.Event().wait(0.005)
                else:
                    await anyio.sleep(0.005)
        self._awaits_stop = False

    def _log(self, text):
        self.ledger.trace.append(f"run {self.ledger.runs.index(self) + 1}: {text}")


#: The draft whose yes allows the step that is being called.
_APPROVED = contextvars.ContextVar("approved", default=None)


def _effect(action):
    """A fallback pays as well."""
    return "pay" if action == "credit" else action


def finish(coroutine):
    """Run a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as returned:
        return returned.value
    raise AssertionError("plain code has awaited something")
