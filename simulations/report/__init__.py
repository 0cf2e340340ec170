"""
Reports of one run or many: a self-contained HTML file, and the same data as JSON.

That a run has passed does not show how far the hosts diverged, or what their recovery cost. A
report draws such measurements beside the faults.

`writing` measures one seed in full, sums up all seeds, and writes both files from the same values.
`charts` draws the charts, and `page` lays them out with the tables.
"""
