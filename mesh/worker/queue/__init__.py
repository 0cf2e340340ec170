"""
The merge queue's decisions, as state machines without I/O. `landing` carries them out.

Each merge must pass the check before it lands, but checking one merge after another would limit the
queue to one landing in the time of a check.

A lander takes a *turn* at one delivery: it claims it, merges it, checks the merge and pushes it.
Several landers work at once. Each merges the claimed deliveries ahead of its own first, and checks
that *predicted* tree while they check theirs. If the prediction comes true, the real merge has a
tree that this lander has checked, and is pushed at once. The order is advisory: the push decides.

`schedule` chooses the next delivery, and `turn` has the steps of a turn and assigns the blame.

Source: Zuul's dependent pipelines and their window.
Differs: there is no central scheduler, so a lander trusts only its own results.
"""
