-- Tokens move to a table with row ids, which follow their expiry. New tokens then share pages, and so do expired ones.
-- In the order of their random keys, each had a page of its own written, in a tree with five rows to a page.
--
-- The statements of older releases work on this table too, so this migration does not raise `user_version`.

ALTER TABLE tokens RENAME TO tokens_by_key;

CREATE TABLE tokens(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT;

INSERT INTO tokens SELECT key, rev, grp, due, head, body FROM tokens_by_key;

-- On its own, the drop would keep a copy of every page in memory, in its statement journal.
DELETE FROM tokens_by_key;

DROP TABLE tokens_by_key;

CREATE INDEX tokens_grp ON tokens(grp, key);

CREATE INDEX tokens_due ON tokens(due, key) WHERE due IS NOT NULL;
