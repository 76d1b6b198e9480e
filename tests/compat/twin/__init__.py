"""The twin test: after a move, clients see the same as on a cluster that was never moved.

`experiment` runs seeded histories on a source and on its twin, moves the source along `paths`, and
runs one continuation on the target and on the twin. `script` draws the steps, which are in the
modules named after their subjects. `inventory` says which kinds of state each path must carry.

Steps name records by their values, because a move may change offsets. Ids, offsets and times differ
between the source and the twin, so `identities` compares those with the source instead.

`reports` checks what the operator is told: each loss is in the move's report and was an alarm
before, and nothing else is. `damage` and `namesakes` add losses to check that with.

`TWIN_SEEDS=0..200` selects the seeds, with an exclusive end. A seed determines its history and its
route, so `TWIN_SEEDS=17..18` repeats one. A failure names a file with all observations.

`TWIN_MIRROR_SEEDS` does the same for the paths in `switchovers`, which use a second site. There,
`mirrors` acts as the operator, and `separation` and `conflicts` check what a rejoin does with the
changes that each site made on its own. Several processes can run a range of seeds each.
"""
