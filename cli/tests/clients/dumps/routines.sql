-- Routines whose order matters in a restore.
CREATE ROLE keeper;
CREATE SCHEMA lib;
SET search_path = lib, public;
CREATE TYPE unit AS ENUM ('c', 'f');
CREATE FUNCTION is_sane(float8) RETURNS boolean IMMUTABLE RETURN $1 > -273;
CREATE DOMAIN celsius AS float8 CHECK (is_sane(VALUE));
CREATE FUNCTION doubled(float8) RETURNS float8 LANGUAGE sql IMMUTABLE AS 'SELECT $1 * 2 -- $function$';
CREATE FUNCTION "odd\""name"(c celsius, u unit DEFAULT 'f') RETURNS float8 LANGUAGE sql IMMUTABLE
    AS $$SELECT CASE u WHEN 'f' THEN lib.doubled(c) + 30 ELSE c END$$;
CREATE TABLE reading (time int NOT NULL, place text, c celsius, f float8 GENERATED ALWAYS AS ("odd\""name"(c)) STORED);
CREATE TABLE site (name text);
CREATE SEQUENCE visit;
CREATE FUNCTION first_site() RETURNS text STABLE RETURN (SELECT min(name) FROM site);
CREATE FUNCTION next_time() RETURNS int STABLE RETURN (SELECT max(time) + 1 FROM reading);
ALTER TABLE reading ALTER place SET DEFAULT first_site(), ALTER time SET DEFAULT next_time();
CREATE INDEX ON reading (doubled(c));
CREATE VIEW warm AS SELECT time, doubled(c) FROM reading WHERE c > 0;
CREATE FUNCTION warm_since(int) RETURNS SETOF warm STABLE ROWS 5 BEGIN ATOMIC SELECT * FROM warm WHERE time >= $1; END;
CREATE FUNCTION label(r reading) RETURNS text RETURN r.place || r.f;
CREATE VIEW lately AS SELECT w.doubled, label(r) FROM warm_since(2) w JOIN reading r USING (time);
CREATE PROCEDURE add_site(name text, INOUT n bigint DEFAULT NULL) BEGIN ATOMIC
    INSERT INTO site VALUES (name);
    SELECT nextval('visit');
END;
CREATE FUNCTION who() RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = lib, pg_temp
    AS 'BEGIN RETURN current_user; END';
COMMENT ON FUNCTION who IS 'It''s the owner';
ALTER FUNCTION who OWNER TO keeper;
REVOKE ALL ON ROUTINE who, add_site FROM PUBLIC;
GRANT EXECUTE ON PROCEDURE add_site TO keeper WITH GRANT OPTION;
ALTER DEFAULT PRIVILEGES FOR ROLE keeper REVOKE ALL ON FUNCTIONS FROM PUBLIC;
CALL add_site('roof');
INSERT INTO reading (time, c) VALUES (1, 5), (2, 10), (3, -1);
ALTER TABLE site RENAME TO station;
ALTER SEQUENCE visit RENAME TO call;
