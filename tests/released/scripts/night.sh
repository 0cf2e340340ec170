# A backlog with a prerequisite, a failing check, a question, a pause, a cancellation and a goal.
mesh create first
mesh create second --after /shop/first
mesh create bad --set max_retries=0
mesh create curious
mesh create held
mesh pause /shop/held
mesh create unwanted
mesh cancel /shop/unwanted
mesh create goal --breakdown
mesh work --until-empty
mesh answer /shop/curious Blue
mesh resume /shop/held
mesh review /shop/goal --approve
mesh work --until-empty
mesh report
