"""What people are shown of the operations on rights."""

from __future__ import annotations

from typing import Any, Final

from cli.output.diagnostics import count
from cli.output.render import UNKNOWN, fits, known, one_line, peer_name, short, table
from cli.output.worknodes import author

#: Of what was written as much as a table has room for.
_DID_CHARACTERS: Final = 48


def roles(found: list[dict[str, Any]]) -> str:
    """A table; where it would be cut, what a role may do stands below it."""
    rows = [
        (each["name"], known(each["model"]), each["help"], ", ".join(each["allows"]))
        for each in found
    ]
    if fits(rows, ("ROLE", "MODEL", "WHAT", "MAY")):
        return table(rows, ("ROLE", "MODEL", "WHAT", "MAY"))
    told = ((name, "" if model == UNKNOWN else f" ({model})", *rest) for name, model, *rest in rows)
    return "\n".join(f"{name}{model}: {what}\n  may {may}" for name, model, what, may in told)


def role(data: dict[str, Any]) -> str:
    """What it allows, and how to go on."""
    name = one_line(data["name"])
    return f"✓ role {name}: {', '.join(data['allows'])}\n  next: mesh invite --role {name}"


def grant(data: dict[str, Any]) -> str:
    """Who may do what, where and how long."""
    where = f"{short(data['worknode'])}  {one_line(data['worknode']['title'])}"
    until = f"until {data['expires_at']}" if data["expires_at"] else "until it is revoked"
    done = f"✓ {one_line(data['name'])} may {', '.join(data['allows'])} {until}, on\n  {where}"
    if "claim" in data["allows"]:
        return done
    return f"{done}\n  so that it can take and finish a task, too: --role worker"


def plan(data: dict[str, Any]) -> str:
    """What a revocation does, before it is signed."""
    lines = [f"{one_line(data['name'])}: what it writes from now on will count nowhere"]
    if data.get("on"):
        title = one_line(data["on"]["title"])
        lines[0] = f"{one_line(data['name'])} loses what it was granted for {title} alone"
    elif data["since"]:
        lines[0] = (
            f"{one_line(data['name'])}: what it has written since {data['since']} and writes "
        )
        lines[0] += "from now on will count nowhere"
    others = [peer_name({**each, "address": ""}) for each in data["out"]]
    others = [name for name in others if name != data["name"]]
    if others:
        lines.append(f"  out with it, since it let them in: {', '.join(others)}")
    if data["entries"]:
        whose = ", ".join(peer_name({**each, "address": ""}) for each in data["authors"])
        entries = count(data["entries"], "entry", "entries")
        lines += [f"  stops counting: {entries} of {whose}, on", *_worknodes(data)]
    else:
        lines.append("  nothing that is shown now stops counting")
    if data["remains"]:
        lines.append(
            f"  it stays a member by a grant that only others can take back: {data['remains']}"
        )
    if data["outdated"]:
        names = ", ".join(peer_name({**each, "address": ""}) for each in data["outdated"])
        lines.append(
            f"  of an older version, which does not know revocations: {names}; upgrade them"
        )
    return "\n".join(lines)


def _worknodes(data: dict[str, Any]) -> list[str]:
    lines = [f"    {short(each)}  {one_line(each['title'])}" for each in data["named"]]
    more = data["worknodes"] - len(data["named"])
    return [*lines, f"    and {more} more"] if more > 0 else lines


def adoption(data: dict[str, Any]) -> str:
    """What an adoption does, before it is signed."""
    entries = count(data["entries"], "entry", "entries")
    return "\n".join([f"{one_line(data['name'])}: {entries} will count, on", *_worknodes(data)])


def adopt(data: dict[str, Any]) -> str:
    """The line after it."""
    entries = count(data["entries"], "entry", "entries")
    return f"✓ adopted {entries} of {one_line(data['name'])}"


def takeover(data: dict[str, Any]) -> str:
    """What taking a mesh over means, before it is signed."""
    names = ", ".join(peer_name({**each, "address": ""}) for each in data["out"])
    lines = [
        f"{one_line(data['name'])} takes {one_line(data['mesh'])} over, and may do everything",
        f"  out, with all that it writes from now on: {names or 'nobody'}",
    ]
    if data["entries"]:
        entries = count(data["entries"], "entry", "entries")
        lines += [f"  stops counting: {entries}, on", *_worknodes(data)]
    return "\n".join(lines)


def recover(data: dict[str, Any]) -> str:
    """The line after it, and what is left to do."""
    return (
        f"✓ {one_line(data['name'])} leads {one_line(data['mesh'])} now\n"
        "  next: mesh peers, to see who is in; mesh revoke NODE puts one out"
    )


def revoke(data: dict[str, Any]) -> str:
    """The line after it."""
    if data.get("on"):
        return (
            f"✓ {one_line(data['name'])} has no right of its own to {one_line(data['on']['title'])}"
        )
    return f"✓ revoked {one_line(data['name'])}"


def audit(data: dict[str, Any]) -> str:
    """What was done, each with the right by which it was; the rights below, once each."""
    letters = {leaf: f"[{at}]" for at, leaf in enumerate(data["chains"], 1)}
    rows = [
        (
            entry["at"],
            author(entry["by"], entry["session_name"]),
            _did(each),
            _where(each),
            letters.get(entry["grant"], "[founder]"),
            _refusal(entry, each),
        )
        for entry in data["entries"]
        for each in entry["did"] or [{"did": "nothing that is known", "worknode": None}]
    ]
    lines = [table(rows, ("AT", "BY", "DID", "ON", "RIGHT", "")) or "nothing was written"]
    for leaf, links in data["chains"].items():
        lines += ["", f"{letters[leaf]} by these grants:", *map(_link, links)]
    if data["file"]:
        lines += ["", f"✓ {data['file']}", "  check it: python tools/verify_audit.py FILE"]
    return "\n".join(lines)


def _did(each: dict[str, Any]) -> str:
    value = each.get("value")
    if isinstance(value, dict):
        value = value.get("text", "…")
    words = (each["did"], each.get("field") or "", "" if value is None else str(value))
    return one_line(" ".join(word for word in words if word))[:_DID_CHARACTERS]


def _where(each: dict[str, Any]) -> str:
    place = each["worknode"]
    return f"{short(place)}  {one_line(place['title'])}".strip() if place else ""


def _refusal(entry: dict[str, Any], each: dict[str, Any]) -> str:
    reason = entry["reason"] or each.get("reason")
    if not entry["counts"] or not each.get("counts", True):
        return f"does not count: {reason}"
    return str(reason or "")


def _link(link: dict[str, Any]) -> str:
    by = link["by_name"] or link["by"][:8]
    to = link["to_name"] or link["to"][:8]
    what = f"a {link['kind']}" if link["kind"] != "member" else to
    where = ", ".join(one_line(place["title"]) or short(place) for place in link["on"])
    until = f"until {link['expires_at']}" if link["expires_at"] else "for good"
    said = [f"{link['at']}  {by} let {what} {', '.join(link['allows'])} {until}, on {where}"]
    said += [f"    {caveat}" for caveat in link["caveats"]]
    said += [f"    {one_line(each)}" for each in link["revoked"]]
    said += [] if link["counts"] else [f"    does not count: {link['reason']}"]
    return "\n".join(f"  {line}" for line in said)
