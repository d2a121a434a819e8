import time

import websocket
from loops import frame, socket_url, subscription

state = {'from': 'earliest'}
while True:
    try:
        socket = websocket.create_connection(socket_url, subprotocols=['carillon.v1'])
        socket.send(subscription(state))
        while True:
            frame(socket.recv(), state)
    except (OSError, ValueError, websocket.WebSocketException):
        time.sleep(0.2)
