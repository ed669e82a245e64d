"""Makes the key of a restic repository cheap to open.

restic chooses scrypt's cost so that opening a key takes up to half a second, and has no option for less. The tests
start restic many hundred times. restic's design document describes the format of a key file.
"""

import base64
import hashlib
import json

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305


def _derive(password, key):
    salt = base64.b64decode(key["salt"])
    return hashlib.scrypt(password.encode(), salt=salt, n=key["N"], r=key["r"], p=key["p"], maxmem=1 << 30)


def _aes_ctr(secret, nonce, data):
    return Cipher(algorithms.AES(secret), modes.CTR(nonce)).encryptor().update(data)


def cheapen(file, password):
    """Replace the key file by a file with the same password and master key, and with scrypt's lowest cost."""
    key = json.loads(file.read_bytes())
    sealed = base64.b64decode(key["data"])
    nonce = sealed[:16]
    master_key = _aes_ctr(_derive(password, key)[:32], nonce, sealed[16:-16])

    key |= {"N": 2, "r": 1, "p": 1}
    secret = _derive(password, key)
    ciphertext = _aes_ctr(secret[:32], nonce, master_key)
    tag = Poly1305.generate_tag(secret[48:] + _aes_ctr(secret[32:48], nonce, bytes(16)), ciphertext)
    content = json.dumps(key | {"data": base64.b64encode(nonce + ciphertext + tag).decode()}).encode()
    file.with_name(hashlib.sha256(content).hexdigest()).write_bytes(content)
    file.unlink()
