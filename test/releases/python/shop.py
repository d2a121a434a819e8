"""Applications in Django, FastAPI and Celery. `/orders/NAME` publishes the message `{"name": NAME}` to `orders`."""
import os

import carillon
import django
from carillon.aio import AsyncClient
from celery import Celery
from django.conf import settings
from django.core.handlers.wsgi import WSGIHandler
from django.db import transaction
from django.http import HttpResponse
from django.urls import path
from django.utils.text import format_lazy
from fastapi import FastAPI
from pydantic import SecretStr

# The test writes these modules, with the code of docs/guides/python.md.
from bus import SERVERS, bus
from publishing import publish_on_commit

database = {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=['*'], SECRET_KEY='unused', DATABASES={'default': database})
django.setup()
with_django = WSGIHandler()

with_fastapi = FastAPI()
async_bus = AsyncClient(SERVERS, token=os.environ['CARILLON_API_KEY'])

celery = Celery(broker='filesystem://')
celery.conf.broker_transport_options = {
    **dict.fromkeys(['data_folder_in', 'data_folder_out', 'control_folder'], os.environ['QUEUE']),
    'polling_interval': 0.01,
}


@celery.task(name='announce')
def announce(name):
    bus.publish('orders', {'name': name}, key=name)


@transaction.atomic
def order(request, name):
    publish_on_commit('orders', {'name': name})
    return HttpResponse()


def order_later(request, name):
    announce.delay(name)
    return HttpResponse()


urlpatterns = [path('orders/<name>', order), path('later/<name>', order_later)]


@with_fastapi.get('/orders/{name}')
async def order_async(name: str):
    await async_bus.publish('orders', {'name': name})


if __name__ == '__main__':
    for mistake in lambda: bus.publish(format_lazy('user:{}', 42), {}), lambda: carillon.Client(SERVERS, token=SecretStr('key')):
        try:
            mistake()
        except TypeError as error:
            print(error)
