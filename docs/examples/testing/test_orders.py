"""Checks what is published, what a user's token permits, and what happens in an outage."""

import pytest
from orders import announce_shipment, create_token

import carillon


def test_a_shipment_is_announced_to_its_customer_only(bus):
    announce_shipment(bus, '42', 17)

    [event] = bus.history(patterns='*').messages
    assert (event.channel, event.message['order']) == ('user:42', 17)


def test_a_user_reads_only_their_own_channel(bus, server, tenant, jwt_secret):
    browser = carillon.Client([server], tenant=tenant, token=create_token('42', tenant, jwt_secret))

    with browser.subscribe('user:42') as subscription:
        announce_shipment(bus, '42', 17)
        assert subscription.get(timeout=10).message['order'] == 17

    with pytest.raises(carillon.RefusedError):
        browser.history('user:43')


def test_an_outage_does_not_fail_the_shipment():
    unreachable = carillon.Client(['http://127.0.0.1:1'])

    assert not announce_shipment(unreachable, '42', 17)
