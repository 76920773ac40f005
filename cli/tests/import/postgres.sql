-- A database of PostgreSQL with each kind of object that an import carries over, changes or leaves out.
BEGIN;
CREATE ROLE keeper LOGIN;
CREATE ROLE readers;
CREATE ROLE visitor LOGIN IN ROLE readers;
CREATE SCHEMA "Water works" AUTHORIZATION keeper;
CREATE TYPE state AS ENUM ('dry', 'it''s high');
ALTER TYPE state ADD VALUE 'low' AFTER 'dry';
COMMIT;
CREATE DOMAIN depth AS numeric(6, 2) DEFAULT 1 CHECK (VALUE >= 0);
CREATE SEQUENCE tickets START 100 INCREMENT 5;
SELECT nextval('tickets');

CREATE TABLE sites (id serial PRIMARY KEY, name varchar(20) NOT NULL UNIQUE, state state DEFAULT 'low', depth depth, place point);
INSERT INTO sites (name, place) VALUES ('weir', '(1,2)'), ('lock', NULL);
CREATE TABLE levels (
    id bigint GENERATED ALWAYS AS IDENTITY, time timestamptz NOT NULL, site int REFERENCES sites ON DELETE CASCADE,
    cm float8 CHECK (cm < 1e6), mm float8 GENERATED ALWAYS AS (cm * 10) STORED, PRIMARY KEY (site, time)
);
INSERT INTO levels (time, site, cm) SELECT timestamptz '2021-05-06 00:00+00' + n * INTERVAL '1 hour', 1 + n % 2, n / 7.0 FROM generate_series(1, 200) n;
ALTER TABLE levels ADD CONSTRAINT recent CHECK (cm > 1) NOT VALID;
CREATE INDEX ON levels (time DESC) WHERE cm > 5;
CREATE UNIQUE INDEX ON sites (lower(name));
CREATE TABLE "Water works"."odd; ""values""" (
    "a b" text, c char(3), b bytea, j json, jb jsonb, n numeric, f real, i interval, d date, t timetz, ts timestamp(3), u uuid,
    ip inet, list text[], states state[], ok bool
);
INSERT INTO "Water works"."odd; ""values""" VALUES
    (E'tab\t\n\r\\. ü\b\f\013', 'a', '\x00ff', '{"b": 1,  "a": 2}', '{"bb": 1.50, "a": []}', 1.500, 'NaN', '-1 mon 2 days 03:00:00.5', '0044-03-15 BC',
        '01:02+05:30', 'infinity', '00000000-0000-0000-0000-000000000001', '::1/64', '{"a b",NULL,""}', '{dry}', true),
    ('', NULL, '', 'null', '"x"', 'NaN', '-0', '0', '-infinity', NULL, '2021-05-06 07:08:09.123', NULL, '10.0.0.1', '{}', NULL, NULL);
CREATE TABLE rain (day date NOT NULL, mm int) PARTITION BY RANGE (day);
CREATE TABLE rain_old PARTITION OF rain FOR VALUES FROM (MINVALUE) TO ('2021-01-01');
CREATE TABLE rain_new PARTITION OF rain DEFAULT;
CREATE INDEX ON rain (day);
INSERT INTO rain VALUES ('2020-01-01', 1), ('2021-06-01', 2);
CREATE TABLE notes (note text);
CREATE TABLE secret_notes () INHERITS (notes);
INSERT INTO secret_notes VALUES ('key under the mat');
ALTER TABLE secret_notes ENABLE ROW LEVEL SECURITY;

-- The older view reads the newer one, which calls a function.
CREATE VIEW highest AS SELECT 0::float8 AS metres;
CREATE FUNCTION metres(cm float8) RETURNS float8 IMMUTABLE LANGUAGE sql AS 'SELECT cm / 100';
CREATE VIEW named AS SELECT name, metres(cm) FROM levels JOIN sites ON sites.id = site WHERE state <> 'dry';
CREATE OR REPLACE VIEW highest AS SELECT max(metres) AS metres FROM named;
CREATE FUNCTION peak() RETURNS float8 LANGUAGE sql SECURITY DEFINER RETURN (SELECT metres FROM highest);
REVOKE EXECUTE ON FUNCTION peak FROM PUBLIC;
CREATE MATERIALIZED VIEW counts AS SELECT name, count(*) FROM named GROUP BY name;
CREATE UNIQUE INDEX ON counts (name);
CREATE PROCEDURE add_site(wanted text) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO sites (name) VALUES (wanted); END $$;
CREATE FUNCTION note_site() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO notes VALUES (NEW.name); RETURN NEW; END $$;
CREATE TRIGGER noted AFTER INSERT ON sites FOR EACH ROW EXECUTE FUNCTION note_site();
CREATE TRIGGER silent AFTER INSERT ON sites FOR EACH ROW EXECUTE FUNCTION note_site();
ALTER TABLE sites DISABLE TRIGGER silent;
CREATE VIEW words AS SELECT to_tsvector('simple', name) FROM sites;
CREATE AGGREGATE total(int) (sfunc = int4pl, stype = int);
CREATE TYPE pair AS (a int, b int);

COMMENT ON COLUMN sites.name IS 'it''s unique';
COMMENT ON VIEW words IS 'follows its view';
COMMENT ON TYPE depth IS 'metres';
COMMENT ON FUNCTION metres IS 'converts';
ALTER TABLE sites OWNER TO keeper;
ALTER DOMAIN depth OWNER TO keeper;
ALTER PROCEDURE add_site OWNER TO keeper;
GRANT SELECT ON levels, secret_notes TO readers;
ALTER DEFAULT PRIVILEGES FOR ROLE keeper IN SCHEMA "Water works" GRANT SELECT ON TABLES TO readers;

REVOKE CONNECT ON DATABASE postgres FROM PUBLIC;
GRANT CONNECT ON DATABASE postgres TO readers;
ALTER ROLE visitor CREATEDB CONNECTION LIMIT 3 VALID UNTIL '2200-01-01 00:00+00';
ALTER ROLE visitor SET search_path = "Water works", public;
CREATE ROLE auditor IN ROLE pg_read_all_data;
CREATE ROLE namesake IN ROLE pg_read_all_data;
