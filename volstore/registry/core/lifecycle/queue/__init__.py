"""The queue of operations: which node makes each call, and what follows from the call's result."""
