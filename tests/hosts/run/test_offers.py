"""How a run reads the node agent's offers."""

import json

from volstore.hosts.run.service import News
from volstore.protocol.offers import Offer, ServiceRecord, fields_of, offer_in

UNLISTED = {"Turn": 1, "Adopt": {}, "Relief": None, "InPlace": False, "Frozen": {}, "IsService": True}
"""The fields that a node agent sends while the servers don't list the run."""


def test_an_offer_arrives_whole():
    record = ServiceRecord(holders_images={"pg": "1"}, holders_digests=("command", ""), state="stopped")
    offer = Offer(turn=2, adopt={"db": "left"}, frozen={"db": True}, relief="", record=record)
    assert offer_in(json.loads(json.dumps({"Kind": "turn", "OfALaterRelease": 1, **fields_of(offer)}))) == offer


def test_an_offer_without_a_record_has_none_of_its_fields():
    """A run would take a default for the servers' word, and so would end a maintenance."""
    assert fields_of(Offer(turn=1, is_service=True)) == UNLISTED


def test_the_record_outlasts_the_silence_of_the_servers_and_the_rest_of_an_offer_does_not():
    news = News()
    news.note_offer(offer_in(UNLISTED | {"State": "maintenance", "Key": "key", "Relief": "b", "Frozen": {"db": True}}))
    news.note_offer(offer_in(UNLISTED))
    assert (news.in_maintenance, news.record.key, news.offer) == (True, "key", Offer(turn=1, is_service=True))
