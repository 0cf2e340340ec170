"""
Shared memory: decisions, known errors, notes and messages.

What one agent has learnt is lost to the others unless it is recorded. Each record is an ordinary
item, so it replicates and is authorized like a task. Errors are keyed by a fingerprint, so that two
machines that meet the same error update one record and can reuse each other's fixes.

`handlers` records and recalls decisions, errors and notes. `index` finds and ranks them in the
node's search index (`mesh.features.index`). `messages` decides whom a message reaches, and keeps
the read receipts. `alerts` finds the open escalations of a task, and `question_alerts` opens one.
"""
