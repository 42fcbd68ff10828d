-- The sum of all migrations, as SQLite keeps it.

CREATE TABLE accessors(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE applied(
  one          INTEGER PRIMARY KEY CHECK (one = 1),
  term         INTEGER NOT NULL,
  leader       INTEGER NOT NULL,
  idx          INTEGER,
  sum          BLOB NOT NULL CHECK (length(sum) = 32),
  signature    BLOB NOT NULL CHECK (length(signature) = 32),
  last_version INTEGER NOT NULL CHECK (last_version >= 0)
, newest INTEGER NOT NULL DEFAULT 0) STRICT;

CREATE TABLE config(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE credentials(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE entries(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE folders(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE grants(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE leases(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE membership(
  one     INTEGER PRIMARY KEY CHECK (one = 1),
  term    INTEGER NOT NULL,
  leader  INTEGER NOT NULL,
  idx     INTEGER NOT NULL,
  members BLOB NOT NULL
) STRICT;

CREATE TABLE migrations(
  number   INTEGER PRIMARY KEY,
  name     TEXT NOT NULL,
  checksum BLOB NOT NULL CHECK (length(checksum) = 32)
) STRICT;

CREATE TABLE mounts(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE policies(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE policy_sets(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE repeats(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE secret_ids(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE secrets(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE subjects(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE tenant_rows(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE tenants(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE tokens(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT;

CREATE TABLE versions(
  id      INTEGER PRIMARY KEY CHECK (id > 0),
  wrapped BLOB NOT NULL,
  payload BLOB NOT NULL
) STRICT;

CREATE TABLE works(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE wrapped(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE INDEX applied_copy ON applied(term, leader, idx, sum, signature, last_version, newest);

CREATE INDEX credentials_due ON credentials(due) WHERE due IS NOT NULL;

CREATE INDEX credentials_grp ON credentials(grp);

CREATE INDEX grants_due ON grants(due) WHERE due IS NOT NULL;

CREATE INDEX grants_grp ON grants(grp);

CREATE INDEX leases_due ON leases(due) WHERE due IS NOT NULL;

CREATE INDEX leases_grp ON leases(grp);

CREATE INDEX membership_copy ON membership(term, leader, idx, members);

CREATE INDEX repeats_due ON repeats(due) WHERE due IS NOT NULL;

CREATE INDEX subjects_grp ON subjects(grp);

CREATE INDEX tenant_rows_due ON tenant_rows(substr(key, 1, 17), due) WHERE due IS NOT NULL;

CREATE INDEX tenant_rows_grp ON tenant_rows(grp);

CREATE INDEX tokens_due ON tokens(due, key) WHERE due IS NOT NULL;

CREATE INDEX tokens_grp ON tokens(grp, key);

CREATE INDEX works_due ON works(due) WHERE due IS NOT NULL;

CREATE INDEX wrapped_due ON wrapped(due) WHERE due IS NOT NULL;
