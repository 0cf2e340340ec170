"""
What people read about unattended work: why tasks wait, and how they landed.

A person who returns to unattended work must see quickly what needs them, and which results to
trust. So waits are grouped by cause: twenty tasks behind one refused login are one line and one
alert. Waits and outcomes are derived on read. `handlers` adds them to the commands `show`, `why`,
`diff`, `report`, `inbox` and `audit`, whose other parts are in lower features.

- `waiting` explains why a task waits.
- `finished` says what is known of finished work, and which of it needs a person.
- `problems` has those of machines and of the mesh.
- `causes` groups the findings of those three, and decides which causes raise an alert.
- `progress` shows how far the work is.

`actions` tries what a caller may do with an item.
`page_context` tells the web UI which controls and views apply, and `swarm_list` fills its sidebar.
`staleness` says which other machines' latest writes a report may lack.
"""
