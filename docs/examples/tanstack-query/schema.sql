-- Boards and their cards in PostgreSQL. Each change of a card increases its board's version by one.
CREATE TABLE boards (id text PRIMARY KEY, version integer NOT NULL DEFAULT 0);
CREATE TABLE cards (
  board_id text REFERENCES boards,
  id text,
  title text NOT NULL,
  list text NOT NULL,
  PRIMARY KEY (board_id, id)
);
