"""Volumes that are made, grown, copied and deleted through their plugin.

A request becomes an operation, which is in the log before any call. Node agents make one call for each attempt, and
`apply` decides what follows from its result.

    queued ──▶ assigned ──▶ done, failed, cancelled, leaked
       ▲──────────┘ a call is repeated, or the next one follows

A call without a certain result may have made something, and one without an answer may still do so. A *clean-up* undoes
that: it repeats the call to learn the ID, and deletes what it names, until no late call is expected any more. What it
can't remove stays as `leaked`.
"""
