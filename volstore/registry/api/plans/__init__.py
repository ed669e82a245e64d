"""Compares files with the registry, plans the changes that make both equal, and applies that plan.

One rule holds for every kind of object. Its *definition* is what an export writes (kinds.py, volume_definitions.py). A
file is completed to a whole definition, and compared with the stored one. A difference becomes a step, which is
rehearsed as the log will rehearse it (core/plans/). Without pruning, the stored definition completes the file. With
pruning, only the stored secrets do (secrets.py), so whatever else the file lacks is removed.
"""
