-- The updates of each document, numbered from 1, in PostgreSQL.
CREATE TABLE doc_versions (doc_id text PRIMARY KEY, version integer NOT NULL);
CREATE TABLE doc_updates (doc_id text, version integer, data bytea NOT NULL, PRIMARY KEY (doc_id, version));

-- Returns the update's version. The counter's row stays locked until the commit, so versions commit in order.
CREATE FUNCTION store_update(doc text, bytes bytea) RETURNS integer LANGUAGE sql AS $$
  INSERT INTO doc_versions VALUES (doc, 1) ON CONFLICT (doc_id) DO UPDATE SET version = doc_versions.version + 1;
  INSERT INTO doc_updates SELECT doc, version, bytes FROM doc_versions WHERE doc_id = doc RETURNING version;
$$;

-- Replaces the updates up to a version with one that contains them all.
CREATE FUNCTION store_snapshot(doc text, up_to integer, bytes bytea) RETURNS void LANGUAGE sql AS $$
  DELETE FROM doc_updates WHERE doc_id = doc AND version < up_to;
  UPDATE doc_updates SET data = bytes WHERE doc_id = doc AND version = up_to;
$$;
