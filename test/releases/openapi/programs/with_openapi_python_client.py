"""Uses the client of openapi-python-client. The arguments are a node's URL and a token."""
import sys

from carillon_client import AuthenticatedClient
from carillon_client.api.default import poll, publish
from carillon_client.models import OutgoingMessage, Payload, Poll, Publish

url, token = sys.argv[1:]
client = AuthenticatedClient(url, token)
first = publish.sync('main', client=client, body=Publish(channel='a', message=Payload.from_dict({'text': 'one'})))
second = OutgoingMessage(channel='a', message=Payload.from_dict({'text': 'two'}))
publish.sync('main', client=client, body=Publish(messages=[second]))
publish.sync('main', client=client, body=Publish(channel='a', message=Payload(), ephemeral=True))
for cursor in 'earliest', first.message_id:
    page = poll.sync('main', client=client, body=Poll(channels=['a'], cursor=cursor))
    print(*(each.message['text'] for each in page.messages))
print(publish.sync('main', client=client, body=Publish(channel='forbidden', message=Payload())).error.code)
