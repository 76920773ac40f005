-- Deletes whose tombstones reach the files of compressed and plain chunks. These name their rows.
DELETE FROM m WHERE dev = 'd1' AND i BETWEEN 700 AND 740;
DELETE FROM m WHERE i % 301 = 17;
UPDATE m SET note = 'changed' WHERE i % 401 = 9;

-- This tombstone has a predicate instead.
CREATE TABLE emptied AS SELECT 1 AS a;
DELETE FROM emptied;
INSERT INTO emptied VALUES (2);
