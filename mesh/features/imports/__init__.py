"""
Imports from other trackers and from lists.

A reader turns a file into items (`lists`, `claude_flow`) or issues (`records`, for the beads issue
tracker). The node matches them with what earlier imports created (`identity`), resolves parents and
links (`hierarchy`), and writes only what the source has changed since (`plan`, `source_digests`).
Whatever is not imported as written appears in the `report`.
"""
