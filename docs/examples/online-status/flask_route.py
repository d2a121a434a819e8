"""A webhook route that prints each user who goes offline."""

from flask import Flask, request
from webhooks import is_authentic

app = Flask(__name__)


@app.post('/webhook')
def webhook():
    if not is_authentic(request.headers, request.get_data()):
        return '', 401
    for event in request.get_json()['events']:
        if event['type'] == 'offline':
            print(event['user'], flush=True)
    return '', 204
