"""The package that finds the cluster's problems: the faults that need a person's attention, worded once for `status`,
the web page and alerts.

    schedulers of jobs ─▶ reports ─▶ the framework's entry ─┐
    agents' conditions, the masters' conditions ────────────┴─▶ listing ─▶ the queries `problems` and `status`

`problem` has the row. `listing` collects the rows when asked, from `masters`, `hosts`, `jobs` and the modules of
smaller subjects. They derive the rows from the leader's tables, so a problem ends with its cause and nothing is stored.
`explanations` answers `why`.
`addresses` doubts what agents announce, and counts the breaks of their links.
"""
