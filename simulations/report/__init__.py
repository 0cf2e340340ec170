"""Reports of one run or many: a self-contained HTML file, and the same data as JSON."""
