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


def seal(secret, nonce, data):
    """Encrypt a file as restic does. `secret` has the key for AES, and then the two keys of the MAC."""
    ciphertext = _aes_ctr(secret[:32], nonce, data)
    tag = Poly1305.generate_tag(secret[48:] + _aes_ctr(secret[32:48], nonce, bytes(16)), ciphertext)
    return nonce + ciphertext + tag


def cheapen(file, password):
    """Replace the key file by a file with the same password and master key, and with scrypt's lowest cost."""
    key = json.loads(file.read_bytes())
    sealed = base64.b64decode(key["data"])
    nonce = sealed[:16]
    master_key = _aes_ctr(_derive(password, key)[:32], nonce, sealed[16:-16])

    key |= {"N": 2, "r": 1, "p": 1}
    content = json.dumps(key | {"data": base64.b64encode(seal(_derive(password, key), nonce, master_key)).decode()})
    content = content.encode()
    file.with_name(hashlib.sha256(content).hexdigest()).write_bytes(content)
    file.unlink()
