"""What must hold for a generated handler, by its own ledger."""

from collections import Counter

OWN = "with replay=True, no call gets another's result or yes"
TOLD = "by default, no mix-up or second payment is silent"
ONCE = "with replay=True, only a step that was under way repeats"
YES = "a yes causes one action, or the task is flagged"
SOUND = "a sound handler finishes, without a flag"
READ = "no wait ends early, and each message is read once or the task is flagged"
_OF_DISCARDED_LINES = {"discarded_yes", "runs_diverged"}


def violations(ending, worker):
    """Yield the invariants that a task has broken, each with a detail."""
    ledger = ending.ledger
    case = ledger.case
    is_told = ending.end == "refused" or bool(ending.flags)
    repeats = [] if _lines_may_compete(ending) else _repeats(ledger)
    # Nothing can tell two calls apart whose order varies, if they show no item.
    is_beyond_limits = case.may_change_its_order and not case.has_item_in_calls
    if worker.replay and not is_beyond_limits:
        # The first of two branches can get a value before the second shows that they share a name.
        is_refused_late = case.shares_names_in_parallel and ending.end == "refused"
        if ledger.mix_ups and not is_refused_late:
            yield OWN, ledger.mix_ups
        if repeats and not is_refused_late:
            yield ONCE, repeats
    # A list that shrinks causes only a warning.
    if not worker.replay and not case.shrinks and (ledger.mix_ups or repeats) and not is_told:
        yield TOLD, ledger.mix_ups or repeats
    if not is_told and not ledger.mix_ups and (unapproved := _unapproved(ledger)):
        yield YES, unapproved
    if wrong := _wrong_waits(ending, worker):
        yield READ, wrong
    if _is_sound(case, worker) and not ending.was_apart:
        # If its item has left the list, no later run repeats a late step that was discarded.
        may_differ = _lines_may_compete(ending) or (case.shrinks and _has_late_steps(ledger))
        is_late_flag = may_differ and set(ending.flags) <= _OF_DISCARDED_LINES
        # A run is flagged if it misses a stored step, such as an undo or that of a paid item.
        misses_steps = worker.replay and (case.shrinks or case.control == "undo")
        if ending.end != "done" or (ending.flags and not is_late_flag and not misses_steps):
            yield SOUND, (ending.end, ending.reason, ending.flags)


def _wrong_waits(ending, worker):
    ledger = ending.ledger
    case = ledger.case
    received = Counter(it for messages in ledger.received.values() for it in messages)
    unread = sorted(ledger.sent - received.keys())
    wrong = list(ledger.repeated_messages)
    if ending.end == "done" and unread and not ending.has_unread:
        wrong.append(f"{unread} are lost")
    # A wait without a name goes to another item if the handler's order changes.
    if not _is_sound(case, worker) or (case.may_change_its_order and not case.names_its_waits):
        return wrong
    wrong += ledger.early_waits
    if not _lines_may_compete(ending):
        wrong += [f"two items get {it}" for it, items in received.items() if items > 1]
        wrong += [f"{item} gets {it}" for item, it in ledger.received.items() if len(it) > 1]
        if ending.end == "done" and ending.has_unread and not unread:
            wrong.append("it is flagged, although it has read all messages")
    return wrong


def _lines_may_compete(ending):
    """Late steps of parallel branches can outnumber those of the run that has replaced theirs."""
    ledger = ending.ledger
    return ending.was_apart or (_has_late_steps(ledger) and ledger.case.place == "parallel")


def _has_late_steps(ledger):
    return any(run.late_records is not None for run in ledger.runs)


def _repeats(ledger):
    return [it for it, times in ledger.effects.items() if times > 1 + ledger.cut_off[it]]


def _unapproved(ledger):
    repeatable = ledger.cut_off.total()
    return [it for it, times in ledger.actions.items() if times > ledger.yeses[it] + repeatable]


def _is_sound(case, worker):
    if case.shares_names_in_parallel or case.place == "lost_pool":
        return False
    # The same question after each payment moves to another item once a skipped payment succeeds.
    if case.may_change_its_order and (not case.has_own_names or case.extra == "ask_after"):
        return False
    # By default, a step whose error was caught is called again, and flagged if it then succeeds.
    is_repeated = case.control in {"retry", "retry_503", "timeout"} and case.outages != {
        "A": (1, 2, 3)
    }
    if case.wait == "back_off":
        # The wait comes between the error and its repeat.
        is_repeated = False
    return worker.replay or case.control == "plain" or is_repeated or not case.outages
