"""
Tasks that a program creates from values, and waits for.

One `m.map` may have thousands of inputs, so a request or a poll for each task would cost too much.
The node therefore creates many tasks in one call, and a waiting call reads only the tasks that have
changed.

`values` creates the tasks with their inputs, and returns the results as the tasks end. `item_watch`
wakes a waiting call when one of its tasks changes, and `new_tasks` an idle job that can claim a
task in the commit of its creation.

`batches` finds a batch by its key and cancels it, including the tasks that another machine adds
late. `mapped_tasks` passes a task's cancellation or redrive on to the children of its `task.map`,
which lie outside its subtree. `child_links` ties the children of a fresh start to the earlier ones,
whose `once` calls they must not repeat.

`reruns` tells a `map` what earlier calls have left. `table` reads a batch as rows, for the export
and the web UI, and `table_formats` writes those rows. `unsorted_inputs` finds the keys under which
0.12.0 has stored inputs with sets.
"""
