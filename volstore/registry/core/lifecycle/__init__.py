"""Creates, grows, copies and deletes volumes through their plugin.

A plugin's call can take hours, and any process can die meanwhile. So a request becomes an operation, which is stored in
the log before the plugin is called. A node agent makes one call for each attempt and reports the result, and the state
machine decides what follows. The commands are in commands.py, and README.md has the rules. `queue/` has what all
operations share, `actions/` what each kind does, and `disks/` what is known about the disks.

    queued ──▶ assigned ──▶ done, failed, cancelled, leaked
       ▲──────────┘ a call is repeated, or the next one follows

A call that failed may still have made a disk or snapshot, and a call that got no answer may make one later. A
*clean-up* is an operation that removes such leftovers. If a clean-up can't remove them, or it isn't safe to try, the
operation ends as `leaked`, and health reports it to the operator.
"""
