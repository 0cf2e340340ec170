"""
From a reported result to a completed, failed or rejected task.

An agent's word does not complete a task that has gates or must land. Its result is only a
*delivery*, on which others decide, possibly at the same time on different machines. So each
decision is a fact in the task's history, from which every replica derives the same stage.

`completion` has `mesh done` and `mesh fail`. `review` writes a delivery and its verdicts, decides
who may give a verdict, and accepts or rejects the delivery. `reconciler` writes what needs nobody's
decision, such as a task's `status` after a race, or the completion of a goal. It also keeps a
restarted task and its current part in line, and cancels the children that `held_children` finds.
"""
