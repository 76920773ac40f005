-- The functions of pgcrypto, uuid-ossp and pg_trgm. Those of a user come first, also if their arguments need a cast.
CREATE FUNCTION digest(varchar, varchar) RETURNS int IMMUTABLE RETURN 7;
CREATE FUNCTION similarity(text, text) RETURNS int IMMUTABLE RETURN 8;
CREATE FUNCTION encrypt(int) RETURNS int IMMUTABLE RETURN 9;
CREATE VIEW own AS SELECT digest('a'::text, 'md5'), similarity('a', 'b'), encrypt(1);
SELECT *, public.digest('a', 'b'), similarity('a', 'b'), 'similarity'::regproc::text FROM own;
DROP FUNCTION digest, similarity CASCADE;
CREATE SCHEMA tools;
CREATE EXTENSION pgcrypto;
CREATE EXTENSION pg_trgm;
CREATE EXTENSION "uuid-ossp" SCHEMA tools;
CREATE FUNCTION digest(text) RETURNS bytea IMMUTABLE RETURN digest($1, 'sha1');
SELECT digest('a'), public.digest('\x00ff'::bytea, 'MD5'), digest(NULL, 'md5'), hmac('\x00'::bytea, '', 'sha1');
SELECT a, digest('größe', a), hmac('text', repeat('key', 50), a) FROM unnest('{md5,sha1,sha224,sha256,sha384,sha512}'::text[]) a;
SELECT digest('a', 'none');
SELECT gen_random_bytes(0);
SELECT gen_random_bytes(1025);

-- Passwords.
SELECT crypt(p, '$2a$04$abcdefghijklmnopqrstuv'), crypt(p, '$1$saltsaltsalt'), crypt(p, '$1$') FROM unnest(ARRAY['', 'a', 'größe', repeat('long', 20)]) p;
SELECT left(gen_salt('bf'), 7), length(gen_salt('BF', 10)), length(gen_salt('md5'));
SELECT gen_salt('bf', 3);
SELECT gen_salt('none');
SELECT crypt('a', '');
SELECT crypt('a', '$2a$04$short');
SELECT crypt('a', '$2a$99$abcdefghijklmnopqrstuv');
CREATE TABLE logins (id uuid DEFAULT tools.uuid_generate_v1mc(), salt text DEFAULT gen_salt('md5'), hash text, mark bytea GENERATED ALWAYS AS (digest(hash, 'sha1')) STORED);
INSERT INTO logins (hash) VALUES (crypt('a', gen_salt('bf', 4))), (crypt('a', gen_salt('bf', 4))), (crypt('b', gen_salt('md5')));
ALTER TABLE logins ADD token bytea DEFAULT gen_random_bytes(16);
SELECT count(DISTINCT id), count(DISTINCT salt), count(DISTINCT mark), count(DISTINCT token), count(DISTINCT gen_random_bytes(9)) FROM logins;
SELECT count(*) FROM logins WHERE hash = crypt('a', hash);

-- UUIDs.
SELECT tools.uuid_nil(), tools.uuid_ns_oid(), uuid_send(tools.uuid_ns_x500()), substr(tools.uuid_generate_v1()::text, 15, 1);
SELECT tools.uuid_generate_v3(tools.uuid_ns_dns(), 'roof'), tools.uuid_generate_v5(tools.uuid_ns_url(), 'größe');

-- Trigrams.
CREATE TABLE names (name varchar(40));
CREATE INDEX ON names USING gin (name gin_trgm_ops);
INSERT INTO names VALUES ('word'), ('Two words'), ('sword_fish'), ('wor ord'), ('WÖRD'), (''), ('?'), (NULL);
SELECT show_trgm('A cat, a_1'), show_trgm('');
SELECT name, similarity('wörd', name), name <-> 'word', 'word' <<-> name, name <->> 'word', 'word' <<<-> name, name <->>> 'word' FROM names;
SELECT name, name OPERATOR(public.%) 'word', 'word' <% name, name %> 'word', 'word' <<% name, name %>> 'word' FROM names;
WITH t AS (SELECT n, translate(md5(n::text), '0123456789def', 'aaaabbbbc    ') AS s FROM generate_series(1, 30) n) SELECT sum((word_similarity(left(a.s, a.n), b.s) * 1000)::int), sum((strict_word_similarity(left(a.s, a.n), b.s) * 1000)::int) FROM t a, t b;
CREATE VIEW alike AS SELECT name FROM names WHERE name % 'word';
SELECT name FROM alike ORDER BY name <-> 'word';
SET pg_trgm.similarity_threshold = 0.9;
SELECT name FROM alike ORDER BY name <-> 'word';
SET pg_trgm.similarity_threshold = 2;
SELECT name % 1 FROM names;
