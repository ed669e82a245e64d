"""Raft's rules, without asyncio or a disk. Messages and the time go in, and messages and log positions come out."""
