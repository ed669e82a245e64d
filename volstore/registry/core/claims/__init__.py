"""Allocations, and their claims on volumes: who may read and who may write.

An *allocation* is a user of volumes on one node, such as a scheduler's task or a node agent's mount. A *claim* is its
right to read or write one volume. rules.py and access_modes.py decide whether a claim is granted, and changes.py stores
it. A *named claim* belongs to a program that gives its own name in place of an allocation (named.py).
"""
