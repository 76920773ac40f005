-- types.csv and types.json are what release 9c449d4 prints for this script.
CREATE TYPE mood AS ENUM ('calm');
SET TIME ZONE 'Asia/Tokyo';
SELECT true a, 1::int2 b, 2 c, 9007199254740993 d, 1::real e, 1e20::float8 f, 'NaN'::float8 g, '-inf'::float8 h, 1.50 i, 2::numeric(5,2) j;
SELECT E'a,"\n' a, 'x'::char(3) b, 'x'::"char" c, 'n'::name d, '\x01ff'::bytea e, NULL f, NULL::int g, 'calm'::mood h, 'int'::regtype i, 7::oid j;
SELECT t, t::timestamp a, t::date b FROM unnest('{2026-01-02 03:04:05.5Z,infinity,-infinity,0044-03-15Z BC,NULL}'::timestamptz[]) t;
SELECT time '01:02:03.4' a, timetz '01:02+03' b, interval '1 year 2 days 3.5 s' c, '{"a": 1}'::json d, '[1,2]'::jsonb e;
SELECT 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid a, 'pg_class'::regclass b;
DROP TYPE mood;
