CREATE TABLE conditions (time timestamptz NOT NULL, location text NOT NULL, temperature float8);
SELECT create_hypertable('conditions', 'time');
INSERT INTO conditions VALUES (now(), 'Seattle', 7.5), (now() - INTERVAL '2 years', 'New York', 4.5);
CREATE TABLE jobs (id bigint PRIMARY KEY, state text, due boolean);
INSERT INTO jobs VALUES (1, 'new', true), (2, 'new', false);
CREATE TABLE samples (time timestamptz NOT NULL, value real);
INSERT INTO samples VALUES (now(), 3.5);
