"""Exports the keys that encrypt a member's disk, which an application sets in `Options.keys`."""

from cluster.storage.sealing import KeyMissing, Keyring, SealBroken, key_id_of, key_name

__all__ = ["KeyMissing", "Keyring", "SealBroken", "key_id_of", "key_name"]
