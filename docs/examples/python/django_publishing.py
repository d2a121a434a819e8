"""Publishes after a transaction of Django has committed."""

import functools
import json
import logging
import os

from bus import SERVERS
from django.core.serializers.json import DjangoJSONEncoder
from django.db import transaction

import carillon

logger = logging.getLogger(__name__)

# Django's encoder also accepts UUIDs, dates and decimals.
dumps = functools.partial(json.dumps, cls=DjangoJSONEncoder, allow_nan=False)
bus = carillon.Client(SERVERS, token=os.environ.get('CARILLON_API_KEY'), dumps=dumps)


def publish_on_commit(channel, message):
    def publish():
        try:
            bus.publish(channel, message, timeout=5)
        except (carillon.CarillonError, TypeError, ValueError):
            # The data is committed, so the request should not fail.
            logger.exception('a message to %s may be lost', channel)

    transaction.on_commit(publish)
