"""The servers' side: the registry of volumes, which decides who may write each disk.

`server` joins the replicated log (`cluster`) with the state machine (`core`) and the endpoints (`api`), which `http`
serves. `health` words problems and their cures, `backup` has the registry's backups as files, and `ui` is the web
console. Nothing here imports `volstore.hosts`, and nothing there imports this package: the two sides share only the
messages in `volstore.protocol`.
"""
