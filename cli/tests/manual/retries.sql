CREATE TABLE readings (time timestamptz NOT NULL, device text, value float8);
CREATE TABLE devices (name text PRIMARY KEY, last_seen timestamptz);
INSERT INTO devices VALUES ('roof', NULL);
