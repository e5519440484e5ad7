"""A pin and its protobuf form name the same holders."""

from itertools import product

from node.pinset.holders import stays_holder, stays_holder_in
from pinstate.pin_protobuf import encode_pin
from tests.support.node.tracker_rig import OTHER, OWN, pin


def test_protobuf_form_has_the_same_staying_holders_as_the_pin() -> None:
    own, other = OWN.multihash, OTHER.multihash
    lists = [(), (own,), (other,), (own, other), (other, own)]
    for least, most, allocations in product(range(-1, 3), range(-1, 3), lists):
        each = pin(
            "a", replication_factor_min=least, replication_factor_max=most, allocations=allocations
        )
        assert stays_holder(OWN, each) == stays_holder_in(OWN, encode_pin(each))
