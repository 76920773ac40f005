-- Prints all that a dump keeps of hypertables and continuous aggregates.
SELECT table_name, statement FROM hypertide.definitions WHERE statement ~ 'hypertable|dimension|compress|policy' ORDER BY 1, position;
SELECT statement FROM hypertide.other_definitions WHERE statement ~ 'timescaledb.continuous' ORDER BY 1;
