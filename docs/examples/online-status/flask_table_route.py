"""A webhook route that keeps the tables of schema.sql."""

import os
from contextlib import closing

import psycopg2
from flask import Flask, request
from webhooks import is_authentic

app = Flask(__name__)


@app.post('/webhook')
def webhook():
    body = request.get_data()
    if not is_authentic(request.headers, body):
        return '', 401
    with closing(psycopg2.connect(os.environ['DATABASE_URL'])) as db, db.cursor() as cursor:
        cursor.execute("SELECT apply_events(%s::jsonb->'events')", [body.decode()])
        (status,) = cursor.fetchone()
        cursor.execute('SELECT version FROM webhook')
        (version,) = cursor.fetchone()
        db.commit()
    return '', status, {'Stored-Version': version}
