"""A Trello board exported as JSON: lists become folders, cards tasks, checklist items subtasks."""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final

from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists.json_record import JsonRecord, name_of
from mesh.features.imports.lists.parsed import ParsedList
from mesh.features.imports.statuses import CLOSED, HELD, understood_status
from mesh.worknode.syntax.fuzzy_match import is_deferred

_Row = dict[str, Any]
#: Keys of a card that repeat others or only concern Trello's display.
_DERIVED: Final = frozenset(
    {"badges", "checkItemStates", "cover", "descData", "idBoard", "idChecklists", "idLabels"}
    | {"limits", "nodeId", "shortLink", "url"}
)


def is_trello(document: object) -> bool:
    """Whether a parsed JSON *document* is an export of a Trello board."""
    return isinstance(document, dict) and document.keys() >= {"cards", "lists"}


def read_trello(document: object) -> ParsedList:
    """
    Convert a Trello board's JSON export to items to import, in Trello's display order.

    Raises:
        UsageError: The document is not a Trello board.
    """
    if not isinstance(document, dict) or not is_trello(document):
        raise UsageError(
            "this JSON has no Trello `lists` and `cards`",
            hint="in the board's menu choose Print, export, and share, then Export as JSON",
        )
    record = JsonRecord(document)
    board = _Board(ParsedList(name=record.text("name")))
    board.read(record)
    return board.parsed


def _by_position(rows: list[_Row]) -> list[_Row]:
    return sorted(
        rows, key=lambda row: pos if isinstance(pos := row.get("pos"), int | float) else 0
    )


def _unticked_status(card: Item) -> str:
    """Return the status of a card's open checklist items, which are work only if the card is."""
    if card.fields["status"] in CLOSED:
        return "cancelled"
    # A deferred card holds back its subtasks by itself.
    if card.fields["status"] == "pending" or is_deferred(card.fields["source_status"]):
        return "pending"
    return HELD


@define
class _Board:
    parsed: ParsedList
    members: dict[str, str] = field(factory=dict)
    #: Both by card id. Entries are removed as their cards are read.
    comments: dict[str, list[_Row]] = field(factory=lambda: defaultdict(list))
    checklists: dict[str, list[_Row]] = field(factory=lambda: defaultdict(list))
    dropped_keys: set[str] = field(factory=set)

    def read(self, board: JsonRecord) -> None:
        if description := board.text("desc"):
            self.parsed.add(Item("board", "About", "document", fields={"body": description}))
        for member in board.objects("members"):
            self.members[name_of(member, "id")] = name_of(member, "fullName", "username", "id")
        for checklist in _by_position(board.objects("checklists")):
            self.checklists[name_of(checklist, "idCard")].append(checklist)
        self._read_actions(board.objects("actions"))
        cards: dict[str, list[_Row]] = defaultdict(list)
        for card in _by_position(board.objects("cards")):
            cards[name_of(card, "idList")].append(card)
        for row in _by_position(board.objects("lists")):
            key = name_of(row, "id")
            folder = self.parsed.add(Item(key, name_of(row, "name") or "Untitled", "folder"))
            for card in cards.pop(key, ()):
                self._read_card(card, folder, is_archived=row.get("closed") is True)
        for card in (card for unlisted in cards.values() for card in unlisted):
            self._read_card(card, Item("", ""), is_archived=False)
        self._report_rest(board)

    def _read_actions(self, actions: list[_Row]) -> None:
        others = 0
        # Trello lists the newest first.
        for action in reversed(actions):
            data = action.get("data")
            if action.get("type") != "commentCard" or not isinstance(data, dict):
                others += 1
                continue
            author = name_of(action.get("memberCreator"), "fullName", "username")
            self.comments[name_of(data.get("card"), "id")].append(
                {
                    "at": JsonRecord(action).instant("date"),
                    "author": author,
                    "text": name_of(data, "text"),
                }
            )
        if others:
            self.parsed.skip(0, f"entries of the activity log that are not comments: {others}")

    def _read_card(self, row: _Row, folder: Item, *, is_archived: bool) -> None:
        card = JsonRecord({key: row[key] for key in row if key not in _DERIVED | {"pos", "idList"}})
        self.dropped_keys |= row.keys() & _DERIVED
        key = card.text("id")
        item = self.parsed.add(Item(key, card.text("name") or "Untitled", parent=folder.id))
        status = (
            "completed" if card.flag("dueComplete") else understood_status(folder.title) or HELD
        )
        if (card.flag("closed") or is_archived) and status not in CLOSED:
            status = "cancelled"
        item.fields = {
            "description": card.text("desc"),
            "status": status,
            "source_status": folder.title,
            "due": card.instant("due"),
            "updated_at": card.instant("dateLastActivity"),
            "external_ref": card.text("shortUrl") or name_of(row, "url"),
        }
        for label in card.names("labels", "name", "color"):
            item.label(label)
        item.sets["assignees"] = [
            self.members.get(member, member) for member in card.names("idMembers")
        ]
        item.comments = self.comments.pop(key, [])
        count = name_of(row.get("badges"), "comments")
        if count.isdecimal() and int(count) > len(item.comments):
            item.warnings.append(
                f"the export has only {len(item.comments)} of its {count} comments"
            )
        inline = card.objects("checklists")
        for checklist in self.checklists.pop(key, inline):
            self._read_checklist(JsonRecord(checklist), item)
        card.keep_rest(item, self.parsed)

    def _read_checklist(self, checklist: JsonRecord, card: Item) -> None:
        name = checklist.text("name")
        for row in _by_position(checklist.objects("checkItems")):
            entry = JsonRecord(row)
            item = Item(entry.text("id"), entry.text("name") or "Untitled", parent=card.id)
            state = entry.text("state")
            item.fields = {
                "status": "completed" if state == "complete" else _unticked_status(card),
                "source_status": state,
                "due": entry.instant("due"),
            }
            member = entry.text("idMember")
            item.sets["assignees"] = [self.members.get(member, member)]
            item.label(name)
            self.parsed.add(item)

    def _report_rest(self, board: JsonRecord) -> None:
        for comment in (comment for comments in self.comments.values() for comment in comments):
            self.parsed.skip(0, "a comment on a card that is not in the file", comment["text"])
        for checklist in (
            checklist for checklists in self.checklists.values() for checklist in checklists
        ):
            reason = "a checklist of a card that is not in the file"
            self.parsed.skip(0, reason, name_of(checklist, "name"))
        for label, keys in (("board settings", board.rest), ("card metadata", self.dropped_keys)):
            if keys:
                self.parsed.skip(0, f"{label}: {', '.join(sorted(keys))}")
