"""The file in which `volstore setup` describes this host's replicated storage to the plugin."""

from pathlib import Path

import msgspec

from volstore.common.text_files import Unreadable, parse_toml, read_text
from volstore.terminal.output import Failed


class Settings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """`pool` is the UUID of the thin pool. It is stored here, so that the host keeps its topology while its disk is
    away. `file` is the path of the preallocated file in which the volume group lies, if it lies in one."""

    address: str
    group: str
    pool: str
    file: str = ""

    @property
    def name(self) -> str:
        return self.file or f"volume group {self.group}"

    def option(self) -> str:
        """Return the value of --replicated that gives this storage, or "" if the size of its file can't be read."""
        if not self.file:
            return self.group
        try:
            mebibytes = Path(self.file).stat().st_size // 2**20
        except OSError:
            return ""
        return f"{mebibytes}MiB" if mebibytes % 1024 else f"{mebibytes // 1024}GiB"


def load(path: Path) -> Settings:
    """Raises Failed."""
    try:
        return msgspec.convert(parse_toml(read_text(path), path), Settings)
    except Unreadable as error:
        raise Failed(f"Error: {error}") from None
    except msgspec.ValidationError as error:
        raise Failed(f"Error: {path}: {error}: remove the file, and repeat `volstore setup node`") from None
