-- Steps that open rows, each with the steps without which it would open more than at the source; follows rights_scope.sql.
, uses (reader, used, is_by_policy) AS (
    SELECT coalesce(ev_class, polrelid), refobjid, polrelid IS NOT NULL
    FROM pg_depend LEFT JOIN pg_rewrite r ON (classid, objid) = ('pg_rewrite'::regclass, r.oid)
        LEFT JOIN pg_policy p ON (classid, objid) = ('pg_policy'::regclass, p.oid)
    WHERE refclassid = 'pg_class'::regclass AND coalesce(ev_class, polrelid) <> refobjid
), protections (oid, guard) AS (
    (SELECT oid, 'row security of ' || name FROM tables WHERE relrowsecurity
        UNION SELECT oid, 'forced row security of ' || name FROM tables WHERE relrowsecurity AND relforcerowsecurity
        -- A policy with NOT EXISTS lets more pass if it sees less of another table.
        UNION SELECT reader, label FROM uses JOIN policies ON polrelid = uses.used WHERE is_by_policy)
    UNION
    -- A view reads under the policies for its owner.
    SELECT reader, unnest(ARRAY[guard, CASE WHEN relkind = 'v' AND relowner IN (SELECT oid FROM roles) THEN 'owner of ' || label END])
    FROM protections p JOIN uses ON uses.used = p.oid JOIN relations r ON r.oid = reader
)
SELECT format('privileges of %s on %s', g.name, label), array_agg(DISTINCT guard)
FROM protections JOIN relations USING (oid) JOIN grants USING (label) JOIN grantees g ON g.oid = grantee WHERE guard IS NOT NULL GROUP BY 1
UNION ALL
SELECT p.label, array_agg(r.label) FROM policies p JOIN policies r USING (polrelid) WHERE p.polpermissive AND NOT r.polpermissive GROUP BY 1
