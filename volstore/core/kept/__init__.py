"""Volumes that have left the registry while their disks still exist.

A disk that nothing lists is as good as lost, and the next use of its name would silently get an empty disk. So a volume
that leaves without its disk is stored whole, until somebody takes it back or its disk is destroyed.

                  deregister, or the restore of an older backup
    registered ─────────────────────────────────────────────────▶ kept ──▶ forgotten
      ▲   │ delete with `keep_deleted`, or revert                   │ delete
      │   └──────────────────────────────────────▶ in the bin ◀─────┘
      └────────── volume restore, from both           │ its time is over, or the bin is emptied
                                                      ▼
                                                  destroyed

A *kept* volume holds its name: nothing makes an empty disk under it. A volume *in the bin* was deleted on purpose, so
its name is free. What is destroyed leaves a `Deletion`, so that no older backup brings it back.
"""
