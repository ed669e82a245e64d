"""Parses sizes in files and flags, such as `10GiB`."""

import re
from decimal import Decimal

from volstore.common.units import MAX_INT64

_SIZE = re.compile(r"([\d,]+\.?[\d,]*|[\d,]*\.[\d,]+)\s*([a-z]*)", re.ASCII | re.IGNORECASE)
_GROUPED = re.compile(r"[1-9]\d*(,\d{2,3})*,\d{3}(\.\d*)?")
_BYTES = {"": 1, "b": 1}
for _power, _letter in enumerate("kmgtpe", start=1):
    _BYTES |= {_letter: 1000**_power, f"{_letter}b": 1000**_power}
    _BYTES |= {f"{_letter}i": 1024**_power, f"{_letter}ib": 1024**_power}


def parse_size(text: str) -> int:
    """Return the bytes of a size. `10GiB` is 10·1024³, and `20G` or `20GB` is 20·1000³. The unit may be in upper or
    lower case, or missing.

    These are Nomad's rules for `capacity_min`, except that a comma may only separate thousands, whereas Nomad reads
    `1,5GiB` as 15 GiB. Raises ValueError for anything else, and for more than 2⁶³-1 bytes.
    """
    found = _SIZE.fullmatch(text.strip()) if len(text) <= 100 else None
    factor = _BYTES.get(found[2].lower()) if found else None
    digits = found[1].replace(",", "") if found else ""
    if found is None or factor is None or not digits.strip("."):
        raise ValueError(f'{text[:100]!r} is not a size; write one like "10GiB", "500MB" or 1048576')
    if "," in found[1] and not _GROUPED.fullmatch(found[1]):
        raise ValueError(f'{text!r} is not a size: a comma only separates thousands; write a fraction like "1.5GiB"')
    size = int(Decimal(digits) * factor)
    if size > MAX_INT64:
        raise ValueError(f"{text!r} is too large for a size: at most {MAX_INT64} bytes")
    return size


def size_doubt(text: str) -> str:
    """Return a warning if a volume's size is valid but probably not what the user meant, and otherwise ""."""
    found = _SIZE.fullmatch(text.strip())
    if found is None:
        return ""
    number, unit = found[1], found[2]
    if not unit and 0 < parse_size(text) < 2**20:
        return f'{number} has no unit, so it means bytes; write one like "{number}GiB"'
    if re.fullmatch(r"[1-9]\d{0,2}\.\d{3}", number):
        meant = f"{Decimal(number).normalize():f}{unit}"
        thousands = number.replace(".", "") + unit
        return f'"{text}" is read as {meant}, as the dot marks a fraction; for thousands write "{thousands}"'
    return ""
