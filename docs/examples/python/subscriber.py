"""Saves its cursor in a file, so that a restart continues where it left off. A crash repeats at most one message."""

import signal
from pathlib import Path

from bus import bus

import carillon

saved, temporary = Path('cursor'), Path('cursor.tmp')


def save(cursor: str) -> None:
    temporary.write_text(cursor)
    temporary.replace(saved)  # Atomic, so a crash cannot leave half a cursor.


with bus.subscribe(['orders'], start=saved.read_text() if saved.exists() else 'earliest') as subscription:
    signal.signal(signal.SIGTERM, lambda *_: subscription.close())
    try:
        for event in subscription:
            if isinstance(event, carillon.Gap):
                print('messages were missed:', event.reason, flush=True)  # Refetch your data.
            else:
                print(event.channel, event.message['order'], flush=True)
                save(event.id)
    finally:
        save(subscription.cursor)
