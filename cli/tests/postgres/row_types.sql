-- Casts to the row type of a table, and rows that JSON fills.
CREATE TYPE level AS ENUM ('low', 'high');
CREATE TABLE item (id int, name varchar(5), price numeric(6, 2), weight numeric, at timestamptz, tags text[], level level, levels level[], extra jsonb);
INSERT INTO item VALUES (1, 'bolt', 1.5, 2.50, '2024-01-01 00:00+00', '{a,b}', 'low', '{high}', '{"k": 1}');
SELECT NULL::item IS NULL, (NULL::item).price;
SELECT (ROW(2, 'washer', 1, 2, NULL, NULL, 'high', NULL, '[]')::item).*;
SELECT ROW(1)::item;
SELECT to_jsonb(ROW(2, 'nut', 1, 2, NULL, NULL, 'high', '{low}', NULL)::public.item);
SELECT * FROM jsonb_populate_record(NULL::item, '{"id": 2, "price": 3.456, "level": "high", "levels": ["low", null], "other": 0}');
SELECT * FROM json_populate_recordset(NULL::item, '[{"id": 3, "tags": ["x"], "level": "high"}, {"weight": 0.10, "level": "low"}]') ORDER BY level;
SELECT jsonb_populate_record(NULL::item, '{"name": "too long"}');
SELECT jsonb_populate_record(NULL::item, '{"level": "none"}');
SELECT jsonb_populate_record(NULL::item, NULL)::text;
SELECT jsonb_populate_record(item, NULL)::text FROM item;
SELECT jsonb_populate_record(item, '{"name": null, "extra": {"b": 2}}')::text FROM item;
SELECT (jsonb_populate_record(item, '{"level": "high"}')).level > level FROM item;
SELECT (jsonb_populate_recordset(item, '[{"id": 7}, {"id": 8}]')).* FROM item;
SELECT r.id, r.level FROM item, jsonb_populate_record(item, '{"id": 9}') r;
SELECT r.* FROM (VALUES (1), (2)) v (n) LEFT JOIN item ON id = n, jsonb_populate_record(item, '{"price": 1}') r ORDER BY n;
SELECT jsonb_populate_record(ROW(1, 2.5), '{"f2": 7.25}');
INSERT INTO item SELECT * FROM jsonb_populate_recordset(NULL::item, '[{"id": 4, "level": "high"}]');
CREATE FUNCTION merge_extra() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW := jsonb_populate_record(NEW, NEW.extra); RETURN NEW; END $$;
CREATE TRIGGER merge_extra BEFORE INSERT ON item FOR EACH ROW EXECUTE FUNCTION merge_extra();
INSERT INTO item (id, level, extra) VALUES (5, 'low', '{"level": "high", "price": 9}'), (6, 'low', NULL);
SELECT * FROM item ORDER BY id;
CREATE FUNCTION parse_item(j jsonb) RETURNS item LANGUAGE sql AS $$ SELECT * FROM jsonb_populate_record(NULL::item, j) $$;
CREATE FUNCTION item_json(j jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$ BEGIN RETURN to_jsonb(jsonb_populate_record(NULL::item, j)); END $$;
SELECT parse_item('{"id": 1}')::text, item_json('{"level": "low", "added": 1}');
ALTER TABLE item ADD added int;
SELECT parse_item('{"added": 1}')::text, item_json('{"level": "low", "added": 1}');
-- Arrays and rows of relations' names.
CREATE FUNCTION first_table() RETURNS text LANGUAGE plpgsql AS $$ DECLARE a regclass[] := ARRAY['item']; b regclass[] := '{item,NULL}'; BEGIN RETURN a[1] || ' ' || b::text; END $$;
SELECT first_table(), '{item}'::regclass[]::text, ROW('item'::regclass, 1)::text;
SELECT '{missing}'::regclass[];
SELECT '{item}'::varchar::regclass[]::text;
-- Members fill the fields of the row, whatever the list of columns calls them.
SELECT * FROM jsonb_populate_record(ROW(1, 2), '{"a": 5, "f2": 6}') AS t (a int, b int);
SELECT * FROM jsonb_populate_record(NULL::item, NULL);
CREATE FUNCTION copy_item() RETURNS void LANGUAGE plpgsql AS $$ BEGIN CREATE TEMP TABLE copied (LIKE item); END $$;
