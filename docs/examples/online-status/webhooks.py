"""Verifies the signature of a webhook request with the standard library.

Pass the body exactly as it arrived, because parsing and serializing it again would change the signed bytes. That is
`request.get_data()` in Flask, `await request.body()` in FastAPI, and `request.body` in Django. A Django view also needs
`@csrf_exempt`, because the nodes send no CSRF token.
"""

import base64
import hmac
import os
import time

KEY = base64.b64decode(os.environ['WEBHOOK_SECRET'].rpartition('_')[2])
if not KEY:
    raise RuntimeError('WEBHOOK_SECRET is empty, so anyone could sign a request')


def is_authentic(headers, body: bytes) -> bool:
    webhook_id = headers.get('webhook-id')
    timestamp = headers.get('webhook-timestamp', '')
    signed = f'{webhook_id}.{timestamp}.'.encode() + body
    expected = b'v1,' + base64.b64encode(hmac.digest(KEY, signed, 'sha256'))
    # While you rotate the secret, a request has one signature for each secret.
    signatures = headers.get('webhook-signature', '').encode().split()
    if not any(hmac.compare_digest(expected, each) for each in signatures):
        return False
    # Reject old requests, which an attacker may have recorded.
    return abs(time.time() - int(timestamp)) < 300
