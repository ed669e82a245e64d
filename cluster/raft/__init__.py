"""The parts of Raft's rules that `cluster/engine.py` joins. They use neither asyncio nor a disk."""
