"""Uses the client of OpenAPI Generator. The arguments are a node's URL and a token."""
import sys

import openapi_client as api

url, token = sys.argv[1:]
bus = api.DefaultApi(api.ApiClient(api.Configuration(url, access_token=token)))
first = bus.publish('main', api.Publish(channel='a', message={'text': 'one'}))
bus.publish('main', api.Publish(messages=[api.OutgoingMessage(channel='a', message={'text': 'two'})]))
bus.publish('main', api.Publish(channel='a', message={}, ephemeral=True))
for cursor in 'earliest', first.message_id:
    page = bus.poll('main', api.Poll(channels=['a'], cursor=cursor))
    print(*(each.message.to_dict()['text'] for each in page.messages))
try:
    bus.publish('main', api.Publish(channel='forbidden', message={}))
except api.ApiException as error:
    print(error.data.error.code)
