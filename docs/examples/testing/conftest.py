"""Starts one node for all tests, and gives each test its own tenant."""

import os
import socket
import subprocess
import time
import uuid

import pytest

import carillon

API_KEY = 'the-key-that-is-used-only-in-the-tests'


@pytest.fixture(scope='session')
def jwt_secret():
    return 'a secret that is used only in the tests'


@pytest.fixture(scope='session')
def server(jwt_secret):
    """Start a node, and return its URL."""
    with socket.create_server(('127.0.0.1', 0)) as probe:
        address = f'127.0.0.1:{probe.getsockname()[1]}'
    flags = ['--listen', address, '--peer-listen', '127.0.0.1:0', '--auth', 'jwt']
    env = {**os.environ, 'CARILLON_JWT_SECRET': jwt_secret, 'CARILLON_API_KEY': API_KEY}
    node = subprocess.Popen(['carillon', 'start', *flags], env=env)
    try:
        while subprocess.run(['carillon', 'health', '--server', address], check=False).returncode != 0:
            assert node.poll() is None, 'the node has exited'
            time.sleep(0.1)
        yield f'http://{address}'
    finally:
        node.kill()
        node.wait()


@pytest.fixture
def tenant():
    return f'test-{uuid.uuid4()}'


@pytest.fixture
def bus(server, tenant):
    """Return a client with the permissions of your backend."""
    client = carillon.Client([server], tenant=tenant, token=API_KEY)
    yield client
    client.close()
