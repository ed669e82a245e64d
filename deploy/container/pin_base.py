"""Writes the present digest of the image's base into the Containerfile. `make lock` runs it; it needs `skopeo`."""

import hashlib
import re
import subprocess
import sys
from pathlib import Path

_BASE = re.compile(r"^ARG PYTHON=(\S+)$", re.MULTILINE)
_DIGEST = re.compile(r"^ARG DIGEST=.*$", re.MULTILINE)


def pin(containerfile: Path) -> None:
    text = containerfile.read_text()
    (tag,) = _BASE.findall(text)
    try:
        # The raw manifest lists all architectures, and a digest is the hash of these bytes.
        manifest = subprocess.check_output(["skopeo", "inspect", "--raw", f"docker://{tag}"], timeout=120)
    except (OSError, subprocess.SubprocessError) as error:
        sys.exit(f"Pinning the image's base needs skopeo (apt-get install skopeo) and the registry of {tag}: {error}")
    digest = f"sha256:{hashlib.sha256(manifest).hexdigest()}"
    containerfile.write_text(_DIGEST.sub(f"ARG DIGEST={digest}", text))
    sys.stdout.write(f"The image's base is {tag}@{digest}\n")


if __name__ == "__main__":
    pin(Path(sys.argv[1]))
