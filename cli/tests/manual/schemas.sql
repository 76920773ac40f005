CREATE TABLE conditions (time timestamptz NOT NULL, location text NOT NULL, temperature float8);
SELECT create_hypertable('conditions', 'time');
INSERT INTO conditions VALUES (now(), 'Seattle', 7.5), (now() - INTERVAL '2 years', 'New York', 4.5);
CREATE ROLE ann;
CREATE SCHEMA archive;
CREATE TABLE readings (time timestamp NOT NULL, device text, value float8);
INSERT INTO readings VALUES ('2026-01-01', 'roof', 3.5);
