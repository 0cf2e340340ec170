"""The result of reading a task list: its items, and what was skipped or caused a warning."""

from __future__ import annotations

from crdt.classes import define, field
from mesh.features.imports.items import Item, TitleKeys, title_key
from mesh.features.imports.records import Remark


@define
class ParsedList:
    """
    The items parsed from a task list file, with warnings and the parts that were skipped.

    Every part of the file is either in an item or reported in `skipped`. Line number 0 in a message
    means no particular line.
    """

    items: list[Item] = field(factory=list)
    skipped: list[Remark] = field(factory=list)
    warnings: list[Remark] = field(factory=list)
    #: Columns or keys that have no field of their own, and are stored in `source_extra`.
    extra_columns: dict[str, None] = field(factory=dict)
    #: The name that the content gives itself, such as a repository or a board.
    name: str = ""
    #: Of a Markdown list that is not read as a plan, the tasks that would be criteria; else None.
    likely_criteria: list[str] | None = None
    #: Why a plan may not run as it was read.
    doubts: list[str] = field(factory=list)
    _keys: TitleKeys = field(factory=TitleKeys, init=False)

    def add(self, item: Item, *, key_prefix: str = "") -> Item:
        """Append a parsed *item* with a unique id, derived from its title if it has none."""
        key = self._keys.unique(item.id or key_prefix + title_key(item.title))
        if item.id and key != item.id:
            item.warnings.append("an earlier row has the same id; imported as a separate item")
        item.id = key
        self.items.append(item)
        return item

    def skip(self, line: int, reason: str, content: str = "") -> None:
        """Report a part of the file as not imported, quoting the start of its *content*."""
        self.skipped.append(Remark(line, f"{reason}: {content!r:.200}" if content else reason))
