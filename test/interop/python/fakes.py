"""Servers that give scripted responses, and clients that use them."""
import contextlib
import http.server
import json
import logging
import os
import select
import socket
import ssl
import threading
import time
from unittest import mock

from either import Client

logging.getLogger('carillon').addHandler(logging.NullHandler())

STORED = 200, '{"message_ids":["1"],"replicas":1}'
EMPTY = 200, '{"messages":[],"cursor":"c"}'


def error(status, code, *headers):
    return (status, json.dumps({'error': {'code': code, 'message': 'the text'}}), *headers)


def hang(handler):
    handler.rfile.read()


def cut(handler):
    pass


def drip(handler):
    with contextlib.suppress(OSError):
        handler.wfile.write(b'HTTP/1.1 200 OK\r\nX-Slow: ')
        while True:
            handler.wfile.write(b'x')
            time.sleep(0.02)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        server = self.server
        body, size = b'', int(self.headers['Content-Length'])
        while len(body) < size and (chunk := self.rfile.read(min(size - len(body), 4000))):
            body += chunk
            time.sleep(server.read_pause)
        self.body = json.loads(body)
        server.requests.append(self.body)
        server.handlers.append(self)
        self.respond(server.responses[min(len(server.requests), len(server.responses)) - 1])

    def respond(self, response):
        if response is STORED:
            response = 200, json.dumps({'message_ids': ['1'] * len(self.body['messages']), 'replicas': 1})
        if callable(response):
            return response(self)
        status, body, *headers = response
        self.send_response_only(status)
        for header in headers:
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *args):
        """Another test's health checks may reach a reused port. Their log lines would garble unittest's report."""

    def do_CONNECT(self):
        self.server.handlers.append(self)
        host, port = self.path.split(':')
        with socket.create_connection((host, port)) as target, contextlib.suppress(OSError):
            self.wfile.write(b'HTTP/1.1 200 OK\r\n\r\n')
            ends = {self.connection: target, target: self.connection}
            while data := (source := select.select(ends, [], [])[0][0]).recv(65536):
                ends[source].sendall(data)


class Server(http.server.ThreadingHTTPServer):
    """Gives these responses one after the other, and then repeats the last."""

    request_queue_size = 64

    def __init__(self, *responses, tls=None, read_pause=0):
        super().__init__(('127.0.0.1', 0), Handler)
        self.responses, self.requests, self.handlers, self.read_pause = responses, [], [], read_pause
        self.url = f'{"https" if tls else "http"}://127.0.0.1:{self.server_port}'
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, address):
        """A client that has gone away is no error here."""


def create_tls():
    """Returns the context of a server, and that of a client which trusts it."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(os.environ['CERT'], os.environ['KEY'])
    return tls, ssl.create_default_context(cafile=os.environ['CA'])


def connect(*servers, **options):
    """The first publish tries the servers in the given order."""
    with mock.patch('random.shuffle', lambda urls: urls.insert(0, urls.pop())):
        return Client([server.url for server in servers], **options)


def attempts(*servers):
    return [len(server.requests) for server in servers]
