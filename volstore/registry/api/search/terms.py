"""Reads the text of a search for volumes, and tells which volumes have what it asks for."""

import re
from typing import Self

from msgspec import Struct

from volstore.registry.api.search.catalog import Block, labels_of, searched_text
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

LONGEST = 256
SEARCH = http.Parameter(
    "search",
    "Only volumes with all these words in ID, name, external ID or labels, in any case. NAME=VALUE asks for exactly "
    'that label, and NAME="A VALUE" for a value with blanks.',
)
_TERM = re.compile(r'([^\s=]+)\s*=\s*(?:"([^"]*)"|(\S+))|\S+')
_AROUND_EQUALS = re.compile(r"\s*=\s*")


class Terms(Struct, frozen=True):
    """`words` are in lower case, and include the `labels`, because looking for those in a text is a quick first test.
    `whole` is the search read as a single label, whose value may have blanks without quotes."""

    words: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()
    whole: str = ""

    @classmethod
    def of(cls, search: str) -> Self:
        """Raises ApiError."""
        if len(search) > LONGEST:
            raise ApiError(400, f"validation: search has {len(search)} characters; {LONGEST} are taken")
        found = list(_TERM.finditer(search))
        terms = [f"{term[1]}={term[2] or term[3] or ''}" if term[1] else term[0] for term in found]
        labels = [text for text, term in zip(terms, found, strict=True) if term[1]]
        whole = _AROUND_EQUALS.sub("=", search.strip(), count=1)
        return cls(tuple(dict.fromkeys(map(str.lower, terms))), tuple(labels), whole)

    def hits(self, block: Block) -> list[bool]:
        """Tell for each row of the block whether it has all the terms."""
        hits = [True] * len(block.rows)
        for word in self.words:
            hits = [hit and word in text for hit, text in zip(hits, block.column(searched_text), strict=True)]
            if not any(hits):
                return hits
        for label in self.labels:
            # A name or an external ID may have an equals sign too.
            lower, columns = label.lower(), zip(hits, block.column(labels_of), block.column(_names), strict=True)
            hits = [hit and (label in own or self.whole in own or lower in names) for hit, own, names in columns]
        return hits

    def are_in(self, volume: Volume) -> bool:
        return self.hits(Block([volume]))[0]


def _names(volume: Volume) -> str:
    """The volume's names in lower case, if any of them could be taken for a label."""
    names = f"{volume.id}\n{volume.name}\n{volume.external_id}"
    return names.lower() if "=" in names else ""
