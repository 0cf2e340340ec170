"""
Why tasks wait.

- `waits` explains one task, and gives the next step.
- `untaken` says why no running worker takes a ready task, and `projects` which tasks need a clone.
- `takeovers` says when another machine may take over the task of a silent one.
- `referral_waits` says when a restricted member lacks a full reader's yes.
- `survey` finds which tasks hold up which.
- `result_waits` tells a program why the tasks that it awaits have not ended.
- `foreign_links` names the author of a `blocks` link who may not write what it blocks.
- `archived_work` lists the open tasks that an archiving has hidden without having seen them.
- `late_writes` lists the stubs that a person has yet to look at.
- `unknown_calls` lists the calls of `once` steps that have no outcome.
"""
