"""Remembers the volumes that have left the registry while their disks still exist.

A disk that nothing lists is as good as lost, and the next use of its name would silently get an empty disk. So when a
volume leaves and its disk stays, the whole volume is stored until somebody takes it back or its disk is destroyed.

                  deregister, or the restore of an older backup
    registered ─────────────────────────────────────────────────▶ kept ──▶ forgotten
      ▲   │ delete with `keep_deleted`, or revert                   │ delete
      │   └──────────────────────────────────────▶ in the bin ◀─────┘
      └────────── volume restore, from both           │ its time is over, or the bin is emptied
                                                      ▼
                                                  destroyed

A *kept* volume reserves its name, so that nothing creates an empty disk under that name. A volume *in the bin* was
deleted on purpose, so its name is free. A destroyed disk leaves a `Deletion`, so that no older backup brings its volume
back.
"""
