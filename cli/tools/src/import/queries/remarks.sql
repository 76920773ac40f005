-- Objects and properties for which there is no step: whether the object is left out, its label, and the reason.
SELECT true, label, 'only enums, domains and composite types are supported' FROM types WHERE typtype NOT IN ('e', 'd', 'c')
UNION ALL
SELECT false, label, 'it loses its moving mode and its sort operator, which only affect its speed'
FROM routines JOIN pg_aggregate ON aggfnoid = oid WHERE aggmtransfn <> 0 OR aggsortop <> 0
UNION ALL
SELECT true, label, 'its rows are on another server' FROM relations WHERE relkind = 'f'
UNION ALL
SELECT true, 'privileges on column ' || name, 'grant a view instead' FROM columns WHERE attacl IS NOT NULL
UNION ALL
SELECT true, 'large objects', 'they are not supported' WHERE EXISTS (TABLE pg_largeobject_metadata)
UNION ALL
SELECT true, pg_describe_object(tableoid, oid, 0), 'objects of this kind are not supported'
FROM (
    SELECT tableoid, oid FROM pg_rewrite WHERE rulename <> '_RETURN' AND ev_class IN (SELECT oid FROM relations)
    UNION ALL SELECT tableoid, oid FROM pg_operator WHERE oprnamespace IN (SELECT oid FROM schemas)
    UNION ALL SELECT tableoid, oid FROM pg_opclass WHERE opcnamespace IN (SELECT oid FROM schemas)
    UNION ALL SELECT tableoid, oid FROM pg_collation WHERE collnamespace IN (SELECT oid FROM schemas)
    UNION ALL SELECT tableoid, oid FROM pg_ts_config WHERE cfgnamespace IN (SELECT oid FROM schemas)
    UNION ALL SELECT tableoid, oid FROM pg_ts_dict WHERE dictnamespace IN (SELECT oid FROM schemas)
    UNION ALL SELECT tableoid, oid FROM pg_statistic_ext WHERE stxrelid IN (SELECT oid FROM relations)
    UNION ALL SELECT tableoid, oid FROM pg_cast WHERE oid >= 16384
    UNION ALL SELECT tableoid, oid FROM pg_event_trigger
    UNION ALL SELECT tableoid, oid FROM pg_publication
) AS o WHERE (tableoid, oid) NOT IN (TABLE generated)
UNION ALL
SELECT false, label, 'its partitions become one table, without their own keys, triggers, policies and grants' FROM tables WHERE relkind = 'p'
UNION ALL
SELECT false, label, format('it keeps its rows, but no longer inherits from %s', inhparent::regclass) FROM tables JOIN pg_inherits ON inhrelid = oid
UNION ALL
SELECT false, format('constraint %I on %s', conname, name), 'it cannot be deferred'
FROM tables t JOIN pg_constraint ON conrelid = t.oid WHERE contype IN ('p', 'u') AND condeferrable
UNION ALL
SELECT false, 'column ' || name, format('it compares by bytes instead of by the collation %I', collname)
FROM columns JOIN pg_collation c ON c.oid = attcollation WHERE kind = 'table' AND collname NOT IN ('default', 'C', 'POSIX', 'ucs_basic')
UNION ALL
SELECT false, 'order of texts', 'they sort by their bytes instead of by ' || datcollate
FROM pg_database WHERE datname = current_database() AND datcollate !~ '^(C|POSIX|C\..*)$'
ORDER BY 2
