-- The routines, domains, triggers and jobs of cluster version 7, for the open cluster.

CREATE SCHEMA plant;
CREATE DOMAIN plant.percent AS integer DEFAULT 50 CHECK (VALUE >= 0);
ALTER DOMAIN plant.percent ADD CONSTRAINT at_most CHECK (VALUE <= 100);
CREATE FUNCTION plant.scaled(level integer, factor integer DEFAULT 2) RETURNS integer IMMUTABLE STRICT RETURN level * factor;
CREATE FUNCTION plant.scaled(word text) RETURNS SETOF text LANGUAGE sql SECURITY DEFINER SET search_path = plant
    AS 'VALUES (word), (upper(word))';
REVOKE EXECUTE ON FUNCTION plant.scaled(text) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION plant.scaled(text) TO reader;

CREATE TABLE plant.tanks (id integer PRIMARY KEY, level plant.percent, doubled integer, pause interval minute);
CREATE TABLE plant.log (tank integer REFERENCES plant.tanks, note text, level integer);
ALTER TABLE plant.log ALTER COLUMN level TYPE plant.percent;
ALTER TABLE plant.log DISABLE TRIGGER ALL;
CREATE FUNCTION plant.fill() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.level = 13 THEN RAISE 'unlucky level'; END IF;
    NEW.doubled := plant.scaled(NEW.level);
    RETURN NEW;
END $$;
CREATE FUNCTION plant.note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO plant.log SELECT id, TG_ARGV[0], level FROM added;
    RETURN NULL;
END $$;
CREATE TRIGGER fill BEFORE INSERT OR UPDATE OF level ON plant.tanks FOR EACH ROW WHEN (NEW.id > 0) EXECUTE FUNCTION plant.fill();
CREATE TRIGGER draft AFTER INSERT ON plant.tanks REFERENCING NEW TABLE AS added EXECUTE FUNCTION plant.note('new');
ALTER TRIGGER draft ON plant.tanks RENAME TO note;
COMMENT ON TRIGGER note ON plant.tanks IS 'logs new tanks';
ALTER TABLE plant.tanks ENABLE ALWAYS TRIGGER note;
INSERT INTO plant.tanks (id, pause) VALUES (0, '90 seconds'), (1, NULL);

-- The job runs once, so that the log has a claim and a commit under it.
CREATE PROCEDURE plant.inspect(job integer, config jsonb) LANGUAGE sql AS $$INSERT INTO plant.log VALUES (1, config->>'note', 0)$$;
CREATE FUNCTION plant.check_note(config jsonb) RETURNS boolean RETURN config ? 'note';
SELECT add_job('plant.inspect', '1 day', '{"note": "inspected"}') AS job \gset
DO $$
BEGIN
    WHILE NOT EXISTS (SELECT FROM timescaledb_information.job_history WHERE proc_name = 'inspect' AND succeeded) LOOP
        PERFORM pg_sleep(0.2);
    END LOOP;
END $$;
SELECT alter_job(:job, scheduled => false, config => '{"note": "again"}', check_config => 'plant.check_note');

CREATE TABLE plant.samples (tick integer NOT NULL);
SELECT create_hypertable('plant.samples', 'tick', chunk_time_interval => 10);
CREATE FUNCTION plant.clock() RETURNS integer STABLE RETURN 100;
SELECT set_integer_now_func('plant.samples', 'plant.clock');
INSERT INTO plant.samples VALUES (1), (95);
SELECT add_retention_policy('plant.samples', drop_after => 50) AS job \gset
CALL run_job(:job);
