"""
What people read about unattended work: why tasks wait, and how they landed.

`waits` explains one task, and `causes` groups the explanations, so that twenty tasks behind one
refused login are one line and one alert. `survey` finds which tasks hold up which, and `work`
counts them. `outcomes` says what is known of a landing. `handlers` adds all this to `show`, `why`,
`report`, `inbox` and `audit`, whose other parts are in lower features.

Everything is derived on read.
"""
