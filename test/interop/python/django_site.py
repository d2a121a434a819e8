"""Uses docs/examples/python/django_publishing.py, which the test saves as publishing.py."""
import contextlib
import uuid

import django
from django.conf import settings
from django.db import transaction

from bus import bus
from publishing import publish_on_commit

settings.configure(DATABASES={'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}})
django.setup()

subscription = bus.subscribe('user:7')
with contextlib.suppress(KeyError), transaction.atomic():
    publish_on_commit('user:7', {'text': 'rolled back'})
    raise KeyError
with transaction.atomic():
    publish_on_commit('', {'text': 'refused'})
    publish_on_commit('user:7', {'text': object()})
    publish_on_commit('user:7', {'text': 'after the commit', 'id': uuid.uuid4()})
    bus.publish('user:7', {'text': 'before the commit'})
for _ in range(2):
    print(next(subscription).message['text'])
