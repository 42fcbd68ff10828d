-- The rows of all tenants but `default`. A key is the tenant's id, the number of a table, and the key in that table.
--
-- As with the tables before it, an older keyward opens this database until the first row is written here.

CREATE TABLE tenant_rows(
  key  BLOB NOT NULL PRIMARY KEY,
  rev  INTEGER NOT NULL CHECK (rev > 0),
  grp  BLOB NOT NULL,
  due  INTEGER,
  head INTEGER,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

CREATE INDEX tenant_rows_grp ON tenant_rows(grp);

-- By tenant and table first, so that one tenant's backlog does not slow the search of another.
CREATE INDEX tenant_rows_due ON tenant_rows(substr(key, 1, 17), due) WHERE due IS NOT NULL;
