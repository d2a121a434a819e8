"""Uses the two Django recipes of docs/guides/python.md, which the test saves as views.py and publishing.py."""
import contextlib
import types
import uuid

import django
from django.conf import settings
from django.db import transaction
from django.test import RequestFactory

import carillon
from bus import SERVERS, bus
from publishing import publish_on_commit
from views import token

settings.configure(DATABASES={'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}})
django.setup()


def get_token(**user):
    request = RequestFactory().get('/token')
    request.user = types.SimpleNamespace(**user)
    return token(request)


print(get_token(is_authenticated=False).status_code)
page = carillon.Client(SERVERS, token=get_token(is_authenticated=True, pk=7).content.decode())
try:
    page.subscribe('user:8')
except carillon.RefusedError as error:
    print(error.code)

subscription = page.subscribe('user:7')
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
