-- The last statements: their commands follow the raft snapshot, and their rows and deletes stay in the journals.
UPDATE kinds_copy SET id = id + 10;
INSERT INTO kinds SELECT * FROM kinds_copy;
DROP TABLE kinds_copy;
-- Rows for a compressed chunk, a plain one, and one without a file.
INSERT INTO m (time, dev, i, added) VALUES ('2024-01-02 00:01', 'd0', -1, 1), ('2024-01-03 00:01', 'd1', -2, 2), ('2024-02-01', 'd2', -3, 3);
DELETE FROM m WHERE dev = 'd2' AND i BETWEEN 710 AND 730;
UPDATE m SET note = 'changed last' WHERE i % 501 = 11;
ALTER TABLE m ADD COLUMN added_last text DEFAULT 'last';
COMMENT ON TABLE m IS 'Readings';
SELECT nextval('ticket');
