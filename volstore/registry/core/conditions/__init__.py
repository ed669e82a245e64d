"""Conditions, which let a write apply only to the object that its sender has read.

A person reads, thinks, and then confirms. Meanwhile the object may have been replaced by another with the same name, or
the write's consequence may have changed. `traits.py` says what can be compared, and `commands.py` compares it.
"""
