-- Like remarks.sql. $3 is the replication factor that the user wants, and $4 the number of data nodes.
SELECT true, format('job %s (%s on %s)', job_id, proc_name, name), 'data nodes sort and compact chunks by themselves'
FROM timescaledb_information.jobs JOIN stores USING (hypertable_schema, hypertable_name)
WHERE proc_schema ~ '^_timescaledb_' AND proc_name NOT IN ('policy_retention', 'policy_compression', 'policy_refresh_continuous_aggregate')
UNION ALL
SELECT true, format('partitioning function %I of %s', partitioning_func, name), 'the column itself partitions the rows'
FROM hypertables JOIN dimensions USING (hypertable_schema, hypertable_name) WHERE partitioning_func_schema !~ '^_timescaledb_'
UNION ALL
SELECT false, 'hyper' || label, format('its replication factor is %s instead of %s, for lack of data nodes', $4::int, replicas)
FROM hypertables WHERE $3::int IS NULL AND replicas > $4
ORDER BY 2
