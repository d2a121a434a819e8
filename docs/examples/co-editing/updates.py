"""The routes that load and store a document's updates. They need `fastapi`, `psycopg[pool]` and `pycrdt`.

`db` is a `psycopg_pool.ConnectionPool`, and `bus` is a blocking `carillon.Client` that may publish to `doc:*`.
`find_memberships` returns a list of `(id, role)` tuples. `current_user_id` must respond with status 401 to a user who
is signed out. In the token route, let only editors publish to `doc:ID:carets`.
"""

import logging
from base64 import b64encode

from backend import bus, db
from crdt import check, merge, run_in_worker
from fastapi import APIRouter, Body, Depends, HTTPException, Response
from members import find_memberships
from permissions import current_user_id

import carillon

logger = logging.getLogger(__name__)


# Tabs share their cookies, so an edit could otherwise be saved for whoever has signed in since the page has opened.
def check_user(user_id: str, user: str = Depends(current_user_id)):
    if user_id != str(user):
        raise HTTPException(401)


updates = APIRouter(dependencies=[Depends(check_user)])


@updates.get('/api/docs/{doc_id}/updates')
def load(doc_id: str, after: int, response: Response, user: str = Depends(current_user_id)):
    if not find_memberships(user, [doc_id]):
        raise HTTPException(403)
    response.headers['Cache-Control'] = 'no-store'
    return [{'version': version, 'update': b64encode(data).decode()} for version, data in read_updates(doc_id, after)]


@updates.patch('/api/docs/{doc_id}/updates', status_code=204)
def save(doc_id: str, update: bytes = Body(max_length=16 * 2**20), user: str = Depends(current_user_id)):
    if (doc_id, 'editor') not in find_memberships(user, [doc_id]):
        raise HTTPException(403)
    try:
        run_in_worker(check, update)  # A malformed update would keep everybody from loading the document.
    except ValueError:
        raise HTTPException(400) from None

    [(version,)] = query('SELECT store_update(%s, %s)', doc_id, update)
    message = version.to_bytes(4)
    if len(update) <= 32_768:
        message += update
    try:
        bus.publish(f'doc:{doc_id}:updates', message, timeout=2)
    except carillon.CarillonError:
        logger.exception('publish failed')  # The update is stored, so this only delays it.
    if version % 500 == 0:
        compact(doc_id)


def query(sql, *values):
    with db.connection() as connection:  # Commits at the end.
        return connection.execute(sql, values).fetchall()


def read_updates(doc_id, after):
    sql = 'SELECT version, data FROM doc_updates WHERE doc_id = %s AND version > %s ORDER BY version'
    return query(sql, doc_id, after)


def compact(doc_id):
    rows = read_updates(doc_id, 0)
    snapshot = run_in_worker(merge, [data for _, data in rows])
    query('SELECT store_snapshot(%s, %s, %s)', doc_id, rows[-1][0], snapshot)
