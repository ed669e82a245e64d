"""Backups of volumes' data. Node agents run restic, and the state machine decides what they save, restore and forget.

The target is the truth, and the registry lists what jobs have seen there. So a backup leaves the list before it is
deleted, and the whole list is read again after the registry has lost a part of its log. README.md has the rules, and
volstore/protocol/backup_jobs.py says what the jobs are given. The registry's own backups are in core/restores/.
"""
