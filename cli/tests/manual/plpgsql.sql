CREATE TABLE conditions (time timestamptz NOT NULL, location text NOT NULL, temperature float8);
SELECT create_hypertable('conditions', 'time');
INSERT INTO conditions VALUES (now(), 'Seattle', 7.5), (now() - INTERVAL '2 years', 'New York', 4.5);
CREATE TABLE old_conditions (LIKE conditions);
