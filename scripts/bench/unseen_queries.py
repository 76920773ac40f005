"""A second set of everyday queries that a model wrote without knowing the planner."""

from everyday_queries import EverydayQuery

UNSEEN_QUERIES = [
    EverydayQuery("header tiles of the last day", """
        SELECT count(*) AS readings, count(DISTINCT device) AS devices, count(DISTINCT visit) AS visits,
               sum(price * quantity) AS revenue, max(time) AS updated
        FROM readings WHERE time >= timestamptz '2025-01-21' - interval '24 hours'"""),
    EverydayQuery("grafana panel of named devices", """
        SELECT floor(extract(epoch FROM r.time) / 1800) * 1800 AS time, d.name AS metric, avg(r.value) AS value
        FROM readings r JOIN devices d ON d.id = r.device
        WHERE r.time BETWEEN '2025-01-13T00:00:00Z' AND '2025-01-20T00:00:00Z' AND d.name IN ('device-12', 'device-87', 'device-341')
        GROUP BY 1, 2 ORDER BY 1, 2"""),
    EverydayQuery("device cards of a site", """
        SELECT d.name, latest.time, latest.status, (latest.payload ->> 'battery')::float8 AS battery,
               (SELECT count(*) FROM alarms a WHERE a.device = d.id AND a.time >= '2025-01-14') AS recent_alarms
        FROM devices d
        LEFT JOIN LATERAL (SELECT time, status, payload FROM readings r WHERE r.device = d.id ORDER BY time DESC LIMIT 1) latest ON true
        WHERE d.site = 's4' ORDER BY d.id"""),
    EverydayQuery("timeout heatmap in local time", """
        SELECT extract(isodow FROM time AT TIME ZONE 'America/Chicago') AS weekday,
               extract(hour FROM time AT TIME ZONE 'America/Chicago') AS hour, count(*) AS timeouts
        FROM readings WHERE message LIKE 'Timeout%' AND time >= '2025-01-06' AND time < '2025-01-20'
        GROUP BY 1, 2 ORDER BY 1, 2""", """
        SELECT extract(isodow FROM time::timestamptz AT TIME ZONE 'America/Chicago') AS weekday,
               extract(hour FROM time::timestamptz AT TIME ZONE 'America/Chicago') AS hour, count(*) AS timeouts
        FROM readings WHERE message LIKE 'Timeout%' AND time >= '2025-01-06' AND time < '2025-01-20'
        GROUP BY 1, 2 ORDER BY 1, 2"""),
    EverydayQuery("hourly faults of a site with zeros", """
        WITH faults AS (
            SELECT date_trunc('hour', time) AS hour, count(*) AS faults FROM readings
            WHERE status = 'fault' AND tags @> '{"site": "s2"}' AND time >= '2025-01-18' GROUP BY 1)
        SELECT h.hour, coalesce(f.faults, 0) AS faults
        FROM generate_series(timestamptz '2025-01-18', timestamptz '2025-01-20 23:00:00', interval '1 hour') h (hour)
        LEFT JOIN faults f USING (hour) ORDER BY h.hour""", """
        WITH faults AS (
            SELECT date_trunc('hour', time) AS hour, count(*) AS faults FROM readings
            WHERE status = 'fault' AND (tags ->> 'site') = 's2' AND time >= '2025-01-18' GROUP BY 1)
        SELECT h.hour, coalesce(f.faults, 0) AS faults
        FROM generate_series(timestamp '2025-01-18', timestamp '2025-01-20 23:00:00', interval '1 hour') h (hour)
        LEFT JOIN faults f USING (hour) ORDER BY h.hour"""),
    EverydayQuery("daily percentile bands by kind", """
        SELECT r.time::date AS day, d.kind, percentile_cont(0.5) WITHIN GROUP (ORDER BY r.value) AS p50,
               percentile_cont(0.95) WITHIN GROUP (ORDER BY r.value) AS p95, max(r.value) AS peak
        FROM readings r JOIN devices d ON d.id = r.device
        WHERE r.time >= '2025-01-14' AND r.status = 'ok' GROUP BY 1, 2 ORDER BY 1, 2"""),
    EverydayQuery("signal quality shares", """
        SELECT CASE WHEN (payload ->> 'signal')::int >= -50 THEN 'good' WHEN (payload ->> 'signal')::int >= -80 THEN 'fair'
                    ELSE 'poor' END AS quality,
               count(*) AS readings, round(100.0 * count(*) / sum(count(*)) OVER (), 1) AS share
        FROM readings WHERE time >= '2025-01-16' GROUP BY quality ORDER BY quality"""),
    EverydayQuery("weekly statement with subtotals", """
        SELECT coalesce(d.site, 'all sites') AS site, coalesce(d.kind, 'all kinds') AS kind, sum(r.quantity) AS units,
               round(sum(r.price * r.quantity), 2) AS gross, sum(-r.amount) FILTER (WHERE r.amount < 0) AS refunds
        FROM readings r JOIN devices d ON d.id = r.device
        WHERE r.time >= '2025-01-06' AND r.time < '2025-01-13' GROUP BY ROLLUP (d.site, d.kind) ORDER BY 1, 2"""),
    EverydayQuery("month-to-date takings", """
        SELECT date(time) AS day, sum(amount) AS takings, sum(sum(amount)) OVER (ORDER BY date(time)) AS month_to_date,
               sum(amount) - lag(sum(amount), 7) OVER (ORDER BY date(time)) AS against_last_week
        FROM readings WHERE date_trunc('month', time) = '2025-01-01' GROUP BY date(time) ORDER BY day"""),
    EverydayQuery("biggest drops in weekly usage", """
        WITH this_week AS (SELECT device, sum(quantity) AS units FROM readings WHERE time >= '2025-01-13' AND time < '2025-01-20' GROUP BY 1),
             last_week AS (SELECT device, sum(quantity) AS units FROM readings WHERE time >= '2025-01-06' AND time < '2025-01-13' GROUP BY 1)
        SELECT d.name, l.units AS previous_units, t.units, round(100.0 * (coalesce(t.units, 0) - l.units) / nullif(l.units, 0), 2) AS change
        FROM last_week l LEFT JOIN this_week t USING (device) JOIN devices d ON d.id = l.device
        ORDER BY change, d.id LIMIT 15"""),
    EverydayQuery("least available in office hours", """
        SELECT site, name, availability FROM (
            SELECT d.site, d.name, round(avg(CASE WHEN r.status = 'ok' THEN 100.0 ELSE 0 END), 2) AS availability,
                   row_number() OVER (PARTITION BY d.site ORDER BY avg(CASE WHEN r.status = 'ok' THEN 100.0 ELSE 0 END), d.id) AS place
            FROM devices d JOIN readings r ON r.device = d.id
            WHERE extract(dow FROM r.time) NOT IN (0, 6) AND extract(hour FROM r.time) BETWEEN 8 AND 17
            GROUP BY d.id, d.site, d.name) ranked
        WHERE place <= 3 ORDER BY site, place"""),
    EverydayQuery("mean time between faults", """
        WITH faults AS (
            SELECT device, time - lag(time) OVER (PARTITION BY device ORDER BY time) AS gap FROM readings WHERE status = 'fault')
        SELECT d.kind, count(*) AS faults, avg(extract(epoch FROM f.gap))::float8 / 3600 AS mean_hours, max(f.gap) AS longest
        FROM faults f JOIN devices d ON d.id = f.device GROUP BY d.kind ORDER BY d.kind"""),
    EverydayQuery("firmware history of a kind", """
        SELECT device, tags ->> 'firmware' AS firmware, min(time) AS first_seen, max(time) AS last_seen, bool_or(status = 'fault') AS faulted
        FROM readings WHERE device IN (SELECT id FROM devices WHERE kind = 'k3') GROUP BY 1, 2 ORDER BY device, first_seen"""),
    EverydayQuery("energy bill by tariff", """
        WITH tariffs (tariff, from_hour, to_hour, rate) AS (VALUES ('night', 0, 6, 0.12), ('day', 7, 16, 0.24), ('evening', 17, 23, 0.31))
        SELECT d.name, t.tariff, sum(r.quantity) AS units, sum(r.quantity * t.rate) AS charge
        FROM readings r JOIN devices d ON d.id = r.device JOIN tariffs t ON extract(hour FROM r.time) BETWEEN t.from_hour AND t.to_hour
        WHERE d.site = 's7' AND r.time >= '2025-01-01' AND r.time < '2025-01-16' GROUP BY d.name, t.tariff ORDER BY 1, 2"""),
    EverydayQuery("daily digest of critical alarms", """
        SELECT a.time::date AS day, d.site, count(*) AS alarms, string_agg(DISTINCT d.name, ', ' ORDER BY d.name) AS devices
        FROM alarms a JOIN devices d ON d.id = a.device WHERE a.level = 2 AND a.time >= '2025-01-14' GROUP BY 1, 2 ORDER BY 1 DESC, 2"""),
    EverydayQuery("batteries to replace", """
        SELECT d.site, d.name, l.time, l.battery
        FROM (SELECT DISTINCT ON (device) device, time, (payload ->> 'battery')::numeric AS battery
              FROM readings WHERE time >= '2025-01-19' ORDER BY device, time DESC) l
        JOIN devices d ON d.id = l.device WHERE l.battery < 15 ORDER BY l.battery, d.id"""),
    EverydayQuery("timeout ratio alert", """
        SELECT device, count(*) AS requests, count(*) FILTER (WHERE message ~* '^(timeout|retried)') AS failed
        FROM readings WHERE time > timestamptz '2025-01-21' - interval '2 hours'
        GROUP BY device HAVING count(*) FILTER (WHERE message ~* '^(timeout|retried)') > 0.7 * count(*) ORDER BY failed DESC, device"""),
    EverydayQuery("three high readings in a row", """
        SELECT device, count(*) AS breaches, max(time) AS latest FROM (
            SELECT device, time, min(value) OVER w AS lowest, count(*) OVER w AS samples FROM readings WHERE time >= '2025-01-19'
            WINDOW w AS (PARTITION BY device ORDER BY time ROWS BETWEEN 2 PRECEDING AND CURRENT ROW)) recent
        WHERE samples = 3 AND lowest > 90 GROUP BY device ORDER BY latest DESC"""),
    EverydayQuery("faults that raised no alarm", """
        SELECT r.time, r.device, r.message FROM readings r
        WHERE r.status = 'fault' AND r.time >= '2025-01-15'
          AND NOT EXISTS (SELECT 1 FROM alarms a WHERE a.device = r.device AND a.time BETWEEN r.time AND r.time + interval '1 hour')
        ORDER BY r.time"""),
    EverydayQuery("last hour against the baseline", """
        WITH baseline AS (
            SELECT device, avg(value) AS mean, stddev(value) AS deviation FROM readings
            WHERE time >= '2025-01-10' AND time < '2025-01-20' AND status <> 'fault' GROUP BY device)
        SELECT r.device, r.time, r.value, (r.value - b.mean) / nullif(b.deviation, 0) AS score
        FROM readings r JOIN baseline b USING (device)
        WHERE r.time > (SELECT max(time) FROM readings) - interval '1 hour' AND abs(r.value - b.mean) > 1.7 * b.deviation ORDER BY r.time"""),
    EverydayQuery("visit funnel by timeouts", """
        WITH visits AS (
            SELECT visit, min(time) FILTER (WHERE message LIKE 'Started%') AS started, max(time) FILTER (WHERE message LIKE 'Finished%') AS finished,
                   count(*) FILTER (WHERE message LIKE 'Timeout%') AS timeouts, sum(amount) AS spent
            FROM readings WHERE time >= '2025-01-13' AND time < '2025-01-18' GROUP BY visit)
        SELECT least(timeouts, 5) AS timeouts, count(*) AS visits, count(started) AS started,
               count(*) FILTER (WHERE finished > started) AS completed, round(avg(spent), 2) AS average_spent
        FROM visits GROUP BY 1 ORDER BY 1"""),
    EverydayQuery("events by firmware on one date", """
        SELECT tags ->> 'firmware' AS firmware, lower(split_part(message, ' ', 1)) AS event, count(*) AS events,
               count(DISTINCT device) AS devices, count(*) - count(amount) AS without_amount
        FROM readings WHERE time::date = '2025-01-14' GROUP BY 1, 2 ORDER BY 1, 2"""),
    EverydayQuery("longest idle spells of a site", """
        WITH marked AS (
            SELECT device, time, status,
                   row_number() OVER (PARTITION BY device ORDER BY time) - row_number() OVER (PARTITION BY device, status ORDER BY time) AS spell
            FROM readings WHERE (tags ->> 'site') = 's5' AND time >= '2025-01-11')
        SELECT device, min(time) AS began, max(time) - min(time) AS duration, count(*) AS samples
        FROM marked WHERE status = 'idle' GROUP BY device, spell ORDER BY samples DESC, began LIMIT 20"""),
    EverydayQuery("half hour before critical alarms", """
        SELECT a.id, a.time, a.device, count(r.time) AS samples, max(r.value) AS peak, min((r.payload ->> 'signal')::int) AS weakest_signal
        FROM alarms a LEFT JOIN readings r ON r.device = a.device AND r.time >= a.time - interval '30 minutes' AND r.time < a.time
        WHERE a.level = 2 AND a.time >= '2025-01-15' AND a.time < '2025-01-19' GROUP BY a.id, a.time, a.device ORDER BY a.id"""),
    EverydayQuery("possible double charges", """
        SELECT visit, amount, count(*) AS charges, array_agg(device ORDER BY time) AS devices
        FROM readings WHERE amount > 0 AND time >= '2025-01-18' GROUP BY visit, amount HAVING count(*) > 1 ORDER BY amount DESC, visit"""),
    EverydayQuery("support search for a request", """
        SELECT r.time, d.name, r.status, r.message, r.visit FROM readings r JOIN devices d ON d.id = r.device
        WHERE r.message ILIKE '%827CCB0E%' OR d.name ILIKE '%827CCB0E%' ORDER BY r.time DESC LIMIT 50"""),
    EverydayQuery("receipt of a visit", """
        SELECT r.time, d.name, r.quantity, r.price, r.quantity * r.price AS line_total, sum(r.quantity * r.price) OVER () AS total
        FROM readings r LEFT JOIN devices d ON d.id = r.device WHERE r.visit = '81dc9bdb-52d0-4dc2-0036-dbd8313ed055' ORDER BY r.time"""),
    EverydayQuery("third page of refunds", """
        SELECT r.*, d.name FROM readings r JOIN devices d ON d.id = r.device
        WHERE d.site IN ('s1', 's8') AND r.amount <= -25 AND r.time < '2025-01-16' ORDER BY r.time DESC, r.device LIMIT 50 OFFSET 100"""),
    EverydayQuery("activity feed of a device", """
        SELECT time, 'alarm' AS source, 'Alarm of level ' || level AS description FROM alarms WHERE device = 218
        UNION ALL
        SELECT time, 'reading', upper(status) || ': ' || message FROM readings WHERE device = 218 AND (status = 'fault' OR value > 99)
        ORDER BY time DESC, source LIMIT 40"""),
    EverydayQuery("spreadsheet export of a site", """
        SELECT to_char(r.time, 'YYYY-MM-DD HH24:MI:SS') AS recorded, d.name, r.value, r.status, coalesce(r.amount, 0) AS amount,
               r.tags ->> 'firmware' AS firmware, r.payload ->> 'battery' AS battery
        FROM readings r JOIN devices d ON d.id = r.device
        WHERE d.site = 's9' AND r.time >= '2025-01-09' AND r.time < '2025-01-10' ORDER BY d.id, r.time""", """
        SELECT strftime(r.time, '%Y-%m-%d %H:%M:%S') AS recorded, d.name, r.value, r.status, coalesce(r.amount, 0) AS amount,
               r.tags ->> 'firmware' AS firmware, r.payload ->> 'battery' AS battery
        FROM readings r JOIN devices d ON d.id = r.device
        WHERE d.site = 's9' AND r.time >= '2025-01-09' AND r.time < '2025-01-10' ORDER BY d.id, r.time"""),
]
