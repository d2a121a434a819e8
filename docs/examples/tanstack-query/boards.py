"""Loads and changes a board. Call these functions after you have checked the user's permission.

`db` is a `psycopg_pool.ConnectionPool`, and `bus` is a blocking `carillon.Client`. In FastAPI, use `def` routes.
"""

import logging

from backend import bus, db

import carillon

logger = logging.getLogger(__name__)

# One statement reads the version and the cards, so they belong together.
LOAD = """
    SELECT version, (
        SELECT coalesce(json_agg(card), '[]') FROM (SELECT id, title, list FROM cards WHERE board_id = %s) card
    ) FROM boards WHERE id = %s
"""
# This locks the board's row, so the changes commit in the order of their versions.
NEXT_VERSION = 'UPDATE boards SET version = version + 1 WHERE id = %s RETURNING version'
UPSERT = """
    INSERT INTO cards VALUES (%s, %s, %s, %s)
    ON CONFLICT (board_id, id) DO UPDATE SET title = excluded.title, list = excluded.list
"""


def load_board(board_id):
    with db.connection() as connection:
        version, cards = connection.execute(LOAD, [board_id, board_id]).fetchone()
    return {'version': version, 'cards': cards}


def change_card(board_id, card_id, fields):
    card = None if fields is None else {'id': card_id, 'title': fields['title'], 'list': fields['list']}
    with db.connection() as connection:  # Commits at the end.
        [version] = connection.execute(NEXT_VERSION, [board_id]).fetchone()
        if card:
            connection.execute(UPSERT, [board_id, card_id, card['title'], card['list']])
        else:
            connection.execute('DELETE FROM cards WHERE board_id = %s AND id = %s', [board_id, card_id])
    try:
        bus.publish(f'board:{board_id}:changes', {'version': version, 'cardId': card_id, 'card': card}, timeout=2)
    except carillon.CarillonError:
        logger.exception('publish failed')  # The change is committed, so this only delays it.
