"""The proof that the rest keeps its promises, behind `paxoskv simulate`, `check` and `verify`. No server needs it.

`simulator` runs the production code in a deterministic world, `testbed` starts throwaway clusters of real processes and
breaks them, `verifier` does so under load, and `checker` judges the histories of both. `paxoskv.testing` takes its
clusters from the testbed. `report` draws the pages of all three commands.
`workers` spreads long runs over several processes.
"""
