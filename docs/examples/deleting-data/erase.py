"""Erases a user's messages. Run it as a background job that retries."""

import time

from bus import bus


def erase_user(user_id: str) -> None:
    revoked = bus.revoke(user_id)

    responses = bus.history(patterns=f'response:{user_id}:*', start='last').messages
    for response in responses:
        bus.cancel_stream(response.channel)
    if responses:
        time.sleep(60)  # A cancelled response still publishes its last text.

    patterns = [f'response:{user_id}:*', f'cancel:response:{user_id}:*']
    purged = bus.purge([f'user:{user_id}'], patterns=patterns)

    for result in (revoked, purged):
        if result.missing:
            raise RuntimeError(f'Not confirmed by {result.missing}')
        if result.unsaved:
            raise RuntimeError(f'Not saved to disk by {result.unsaved}')
