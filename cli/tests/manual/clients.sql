CREATE TABLE readings (time timestamptz NOT NULL, device text, value float8);
