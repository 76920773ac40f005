"""Everyday queries on the tables of `everyday.py`, which a model wrote without knowing the planner."""

from everyday_queries import EverydayQuery

FRESH_QUERIES = [
    EverydayQuery("fleet summary", """
        SELECT count(*), count(DISTINCT device), avg(value), max(time) FROM readings WHERE time >= timestamp '2025-01-21' - interval '1 day'"""),
    EverydayQuery("site chart", """
        SELECT floor(extract(epoch FROM time) / 900)::bigint * 900 AS bucket, avg(value), max(value) FROM readings
        WHERE time BETWEEN '2025-01-14' AND '2025-01-18' AND device IN (SELECT id FROM devices WHERE site = 's3') GROUP BY 1 ORDER BY 1"""),
    EverydayQuery("daily availability", """
        SELECT d.site, r.time::date AS day, avg(CASE WHEN r.status = 'fault' THEN 0 ELSE 100 END) AS availability
        FROM readings r JOIN devices d ON d.id = r.device GROUP BY 1, 2 ORDER BY 1, 2"""),
    EverydayQuery("weekly movers", """
        WITH this_week AS (SELECT device, sum(quantity) AS units FROM readings WHERE time >= '2025-01-14' GROUP BY device),
             last_week AS (SELECT device, sum(quantity) AS units FROM readings WHERE time >= '2025-01-07' AND time < '2025-01-14' GROUP BY device)
        SELECT device, t.units, t.units - l.units AS change FROM this_week t JOIN last_week l USING (device)
        ORDER BY abs(t.units - l.units) DESC, device LIMIT 20"""),
    EverydayQuery("low batteries", """
        SELECT * FROM (SELECT DISTINCT ON (device) device, time, (payload->>'battery')::float8 AS battery FROM readings
                       WHERE time >= '2025-01-19' ORDER BY device, time DESC) latest WHERE battery < 20 ORDER BY battery, device"""),
    EverydayQuery("firmware rollout", """
        SELECT date_trunc('day', time) AS day, tags->>'firmware' AS firmware, count(DISTINCT device) FROM readings
        WHERE time >= '2025-01-11' GROUP BY 1, 2 ORDER BY 1, 2"""),
    EverydayQuery("time between faults", """
        SELECT device, count(*), avg(extract(epoch FROM time - previous)) AS seconds
        FROM (SELECT device, time, lag(time) OVER (PARTITION BY device ORDER BY time) AS previous FROM readings WHERE status = 'fault') f
        GROUP BY device ORDER BY device"""),
    EverydayQuery("time to recover", """
        SELECT f.device, f.time, (SELECT min(r.time) FROM readings r WHERE r.device = f.device AND r.time > f.time AND r.status = 'ok') - f.time
        FROM readings f WHERE f.status = 'fault' AND f.time >= '2025-01-19' ORDER BY f.time"""),
    EverydayQuery("false alarms", """
        SELECT level, count(*) FROM alarms a WHERE NOT EXISTS (
            SELECT 1 FROM readings r WHERE r.device = a.device AND r.time BETWEEN a.time - interval '30 minutes' AND a.time AND r.value > 90)
        GROUP BY level ORDER BY level"""),
    EverydayQuery("alarm details", """
        SELECT a.id, d.name, recent.mean, recent.peak FROM alarms a JOIN devices d ON d.id = a.device
        CROSS JOIN LATERAL (SELECT avg(value) AS mean, max(value) AS peak FROM (
            SELECT value FROM readings r WHERE r.device = a.device AND r.time <= a.time ORDER BY r.time DESC LIMIT 5) last_five) recent
        WHERE a.level = 2 AND a.time >= '2025-01-19' ORDER BY a.id"""),
    EverydayQuery("revenue to date", """
        SELECT time::date AS day, sum(price * quantity), sum(sum(price * quantity)) OVER (ORDER BY time::date)
        FROM readings GROUP BY 1 ORDER BY 1"""),
    EverydayQuery("refund report", """
        SELECT d.site, d.kind, sum(greatest(r.amount, 0)) AS charged, -sum(r.amount) FILTER (WHERE r.amount < 0) AS refunded
        FROM readings r JOIN devices d ON d.id = r.device WHERE r.time >= '2025-01-13' GROUP BY ROLLUP (d.site, d.kind) ORDER BY 1, 2"""),
    EverydayQuery("peak tariff", """
        SELECT device, sum(quantity * CASE WHEN extract(isodow FROM time) < 6 AND extract(hour FROM time) BETWEEN 8 AND 19 THEN 0.31 ELSE 0.18 END)
        FROM readings GROUP BY device ORDER BY device"""),
    EverydayQuery("watchlist candles", """
        SELECT device, date_trunc('hour', time) AS hour, (array_agg(price ORDER BY time))[1] AS opening, max(price), min(price),
               (array_agg(price ORDER BY time DESC))[1] AS closing, sum(quantity)
        FROM readings WHERE device IN (3, 58, 141, 277, 402) GROUP BY 1, 2 ORDER BY 1, 2"""),
    EverydayQuery("largest drawdown", """
        SELECT device, max(peak - price) FROM (
            SELECT device, price, max(price) OVER (PARTITION BY device ORDER BY time) AS peak FROM readings WHERE time >= '2025-01-16') p
        GROUP BY device ORDER BY device"""),
    EverydayQuery("control bands", """
        SELECT time, value, avg(value) OVER w AS mean, stddev(value) OVER w AS spread FROM readings WHERE device = 77
        WINDOW w AS (ORDER BY time ROWS BETWEEN 19 PRECEDING AND CURRENT ROW) ORDER BY time"""),
    EverydayQuery("latency by outcome", """
        SELECT split_part(message, ' ', 1) AS outcome, count(*), percentile_cont(0.5) WITHIN GROUP (ORDER BY value),
               percentile_cont(0.99) WITHIN GROUP (ORDER BY value) FROM readings WHERE time >= '2025-01-14' GROUP BY 1 ORDER BY 1"""),
    EverydayQuery("hourly apdex", """
        SELECT date_trunc('hour', time), (count(*) FILTER (WHERE value <= 20) + count(*) FILTER (WHERE value > 20 AND value <= 80) / 2.0) / count(*)
        FROM readings WHERE status <> 'idle' GROUP BY 1 ORDER BY 1"""),
    EverydayQuery("log page", """
        SELECT r.time, d.name, r.message FROM readings r LEFT JOIN devices d ON d.id = r.device
        WHERE (r.message ILIKE '%timeout%' OR r.status = 'fault') AND d.kind = 'k2' ORDER BY r.time DESC LIMIT 50 OFFSET 100"""),
    EverydayQuery("trace of a request", """
        SELECT time, device, message FROM readings WHERE visit IN (SELECT visit FROM readings WHERE message LIKE '%827ccb0eea8a') ORDER BY time"""),
    EverydayQuery("visit funnel", """
        SELECT count(*), count(started), count(*) FILTER (WHERE finished > started) FROM (
            SELECT visit, min(time) FILTER (WHERE message LIKE 'Started%') AS started, max(time) FILTER (WHERE message LIKE 'Finished%') AS finished
            FROM readings WHERE time >= '2025-01-14' GROUP BY visit) v"""),
    EverydayQuery("largest baskets", """
        SELECT visit, min(time), sum(price * quantity) AS total FROM readings WHERE time >= '2025-01-10' AND time < '2025-01-17'
        GROUP BY visit HAVING bool_and(status <> 'fault') ORDER BY total DESC, visit LIMIT 25"""),
    EverydayQuery("status transitions", """
        SELECT status, next_status, count(*) FROM (
            SELECT status, lead(status) OVER (PARTITION BY device ORDER BY time) AS next_status FROM readings WHERE time >= '2025-01-15') s
        WHERE next_status IS NOT NULL GROUP BY 1, 2 ORDER BY 1, 2"""),
    EverydayQuery("longest idle spells", """
        SELECT device, min(time) AS since, count(*) AS samples FROM (
            SELECT device, time, status, sum((status <> 'idle')::int) OVER (PARTITION BY device ORDER BY time) AS spell
            FROM readings WHERE time >= '2025-01-18') s WHERE status = 'idle' GROUP BY device, spell ORDER BY samples DESC, since LIMIT 10"""),
    EverydayQuery("faults with empty hours", """
        SELECT h.start, count(r.time) FROM generate_series(timestamp '2025-01-15', timestamp '2025-01-20 23:00', interval '1 hour') h (start)
        LEFT JOIN readings r ON date_trunc('hour', r.time) = h.start AND r.status = 'fault' AND r.device < 50 GROUP BY 1 ORDER BY 1"""),
    EverydayQuery("data quality", """
        SELECT to_char(time, 'YYYY-MM-DD'), count(*) - count(amount), sum((value NOT BETWEEN 1 AND 99)::int)
        FROM readings GROUP BY 1 ORDER BY 1""", """
        SELECT strftime(time, '%Y-%m-%d'), count(*) - count(amount), sum((value NOT BETWEEN 1 AND 99)::int) FROM readings GROUP BY 1 ORDER BY 1"""),
    EverydayQuery("signal quality", """
        SELECT CASE WHEN (payload->>'signal')::int > -50 THEN 'good' WHEN (payload->>'signal')::int > -80 THEN 'fair' ELSE 'poor' END AS quality,
               count(*), 100.0 * count(*) / sum(count(*)) OVER () FROM readings WHERE (tags->>'site') IN ('s1', 's2') GROUP BY 1 ORDER BY 1"""),
    EverydayQuery("outside the baseline", """
        WITH baseline AS (SELECT device, avg(value) AS mean, stddev(value) AS spread FROM readings WHERE time < '2025-01-15' GROUP BY device)
        SELECT r.device, count(*) FROM readings r JOIN baseline b USING (device)
        WHERE r.time >= '2025-01-20' AND abs(r.value - b.mean) > 1.7 * b.spread GROUP BY 1 ORDER BY 1"""),
    EverydayQuery("sensor drift", """
        SELECT device, regr_slope(value, extract(epoch FROM time - timestamp '2025-01-14') / 86400) AS per_day FROM readings
        WHERE time >= '2025-01-14' GROUP BY device ORDER BY per_day DESC, device LIMIT 10"""),
    EverydayQuery("busiest hour per site", """
        SELECT site, start, units FROM (
            SELECT d.site, date_trunc('hour', r.time) AS start, sum(r.quantity) AS units,
                   rank() OVER (PARTITION BY d.site ORDER BY sum(r.quantity) DESC) AS place
            FROM readings r, devices d WHERE d.id = r.device GROUP BY 1, 2) h WHERE place = 1 ORDER BY site, start"""),
    EverydayQuery("device list", """
        SELECT d.name, (SELECT max(time) FROM readings WHERE device = d.id) AS last_seen, (SELECT count(*) FROM alarms WHERE device = d.id),
               EXISTS (SELECT 1 FROM readings WHERE device = d.id AND status = 'fault' AND time >= '2025-01-20') AS faulty
        FROM devices d WHERE d.site = 's4' ORDER BY d.name LIMIT 25"""),
    EverydayQuery("incident feed", """
        SELECT time, device, 'alarm of level ' || level AS event FROM alarms WHERE level > 0
        UNION ALL SELECT time, device, message FROM readings WHERE status = 'fault' ORDER BY time DESC, device, event LIMIT 100"""),
    EverydayQuery("newly faulty", """
        SELECT device FROM readings WHERE status = 'fault' AND time::date = '2025-01-20'
        EXCEPT SELECT device FROM readings WHERE status = 'fault' AND time::date BETWEEN '2025-01-17' AND '2025-01-19' ORDER BY 1"""),
    EverydayQuery("chart of the top five", """
        SELECT date_trunc('hour', time), device, sum(amount) FROM readings WHERE time >= '2025-01-14' AND device IN (
            SELECT device FROM readings WHERE time >= '2025-01-14' GROUP BY device ORDER BY sum(amount) DESC NULLS LAST, device LIMIT 5)
        GROUP BY 1, 2 ORDER BY 1, 2"""),
    EverydayQuery("export of the last hour", """
        SELECT r.time, d.name, d.site, r.value * 1.8 + 32 AS fahrenheit, coalesce(r.amount, 0), upper(r.status), r.tags->>'firmware'
        FROM readings r JOIN devices d ON d.id = r.device WHERE r.time > (SELECT max(time) FROM readings) - interval '1 hour' ORDER BY r.time"""),
]
