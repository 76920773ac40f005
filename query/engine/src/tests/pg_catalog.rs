//! Runs psql's own queries, word for word, over a small catalog.

use hypertide_system_catalog::system_tables::SYSTEM_TABLES;

use crate::{Session, tests::cluster::Cluster};

const NAMES: &str = "SELECT n.nspname as \"Schema\",
  c.relname as \"Name\",
  CASE c.relkind WHEN 'r' THEN 'table' WHEN 'v' THEN 'view' END as \"Type\",
  pg_catalog.pg_get_userbyid(c.relowner) as \"Owner\"
FROM pg_catalog.pg_class c
     LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     LEFT JOIN pg_catalog.pg_am am ON am.oid = c.relam
WHERE c.relkind IN ('r','p','')
      AND n.nspname <> 'pg_catalog'
      AND n.nspname !~ '^pg_toast'
      AND n.nspname <> 'information_schema'
  AND pg_catalog.pg_table_is_visible(c.oid)
ORDER BY 1,2;";

const FIND: &str = "SELECT c.oid,
  n.nspname,
  c.relname
FROM pg_catalog.pg_class c
     LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relname OPERATOR(pg_catalog.~) '^(conditions)$' COLLATE pg_catalog.default
  AND pg_catalog.pg_table_is_visible(c.oid)
ORDER BY 2, 3;";

const FIND_IN_SCHEMA: &str = "SELECT c.oid,
  n.nspname,
  c.relname
FROM pg_catalog.pg_class c
     LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relname OPERATOR(pg_catalog.~) '^(nodes)$' COLLATE pg_catalog.default
  AND n.nspname OPERATOR(pg_catalog.~) '^(hypertide)$' COLLATE pg_catalog.default
ORDER BY 2, 3;";

const ALL_RELATIONS: &str = "SELECT n.nspname as \"Schema\",
  c.relname as \"Name\",
  CASE c.relkind WHEN 'r' THEN 'table' WHEN 'v' THEN 'view' END as \"Type\",
  pg_catalog.pg_get_userbyid(c.relowner) as \"Owner\"
FROM pg_catalog.pg_class c
     LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r','p','t','v','m','S','s','f','')
ORDER BY 1,2;";

const COLUMNS: &str = "SELECT a.attname,
  pg_catalog.format_type(a.atttypid, a.atttypmod),
  (SELECT pg_catalog.pg_get_expr(d.adbin, d.adrelid, true)
   FROM pg_catalog.pg_attrdef d
   WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum AND a.atthasdef),
  a.attnotnull,
  (SELECT c.collname FROM pg_catalog.pg_collation c, pg_catalog.pg_type t
   WHERE c.oid = a.attcollation AND t.oid = a.atttypid AND a.attcollation <> t.typcollation) AS attcollation,
  a.attidentity,
  a.attgenerated
FROM pg_catalog.pg_attribute a
WHERE a.attrelid = '16385' AND a.attnum > 0 AND NOT a.attisdropped
ORDER BY a.attnum;";

const RELATION: &str = "SELECT c.relchecks, c.relkind, c.relhasindex, c.relhasrules, c.relhastriggers, c.relrowsecurity, c.relforcerowsecurity, false AS relhasoids, c.relispartition, '', c.reltablespace, CASE WHEN c.reloftype = 0 THEN '' ELSE c.reloftype::pg_catalog.regtype::pg_catalog.text END, c.relpersistence, c.relreplident, am.amname
FROM pg_catalog.pg_class c
 LEFT JOIN pg_catalog.pg_class tc ON (c.reltoastrelid = tc.oid)
LEFT JOIN pg_catalog.pg_am am ON (c.relam = am.oid)
WHERE c.oid = '16385';";

const RELATION_AND_OPTIONS: &str = "SELECT c.relchecks, c.relkind, c.relhasindex, c.relhasrules, c.relhastriggers, c.relrowsecurity, c.relforcerowsecurity, false AS relhasoids, c.relispartition, pg_catalog.array_to_string(c.reloptions || array(select 'toast.' || x from pg_catalog.unnest(tc.reloptions) x), ', ')
, c.reltablespace, CASE WHEN c.reloftype = 0 THEN '' ELSE c.reloftype::pg_catalog.regtype::pg_catalog.text END, c.relpersistence, c.relreplident, am.amname
FROM pg_catalog.pg_class c
 LEFT JOIN pg_catalog.pg_class tc ON (c.reltoastrelid = tc.oid)
LEFT JOIN pg_catalog.pg_am am ON (c.relam = am.oid)
WHERE c.oid = '16385';";

const INDEXES: &str = "SELECT n.nspname as \"Schema\",
  c.relname as \"Name\",
  CASE c.relkind WHEN 'r' THEN 'table' WHEN 'i' THEN 'index' END as \"Type\",
  pg_catalog.pg_get_userbyid(c.relowner) as \"Owner\",
  c2.relname as \"Table\"
FROM pg_catalog.pg_class c
     LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     LEFT JOIN pg_catalog.pg_am am ON am.oid = c.relam
     LEFT JOIN pg_catalog.pg_index i ON i.indexrelid = c.oid
     LEFT JOIN pg_catalog.pg_class c2 ON i.indrelid = c2.oid
WHERE c.relkind IN ('i','I','')
      AND n.nspname <> 'pg_catalog'
      AND n.nspname !~ '^pg_toast'
      AND n.nspname <> 'information_schema'
  AND pg_catalog.pg_table_is_visible(c.oid)
ORDER BY 1,2;";

const DATABASES: &str = "SELECT d.datname as \"Name\",
       pg_catalog.pg_get_userbyid(d.datdba) as \"Owner\",
       pg_catalog.pg_encoding_to_char(d.encoding) as \"Encoding\",
       d.datcollate as \"Collate\",
       d.datctype as \"Ctype\",
       d.daticulocale as \"ICU Locale\",
       CASE d.datlocprovider WHEN 'c' THEN 'libc' WHEN 'i' THEN 'icu' END AS \"Locale Provider\",
       pg_catalog.array_to_string(d.datacl, E'\\n') AS \"Access privileges\"
FROM pg_catalog.pg_database d
ORDER BY 1;";

const ROLES: &str = "SELECT r.rolname, r.rolsuper, r.rolinherit,
  r.rolcreaterole, r.rolcreatedb, r.rolcanlogin,
  r.rolconnlimit, r.rolvaliduntil,
  ARRAY(SELECT b.rolname
        FROM pg_catalog.pg_auth_members m
        JOIN pg_catalog.pg_roles b ON (m.roleid = b.oid)
        WHERE m.member = r.oid) as memberof
, r.rolreplication
, r.rolbypassrls
FROM pg_catalog.pg_roles r
WHERE r.rolname !~ '^pg_'
ORDER BY 1;";

const NOTHING: [&str; 4] = [
    "SELECT pol.polname, pol.polpermissive,
  CASE WHEN pol.polroles = '{0}' THEN NULL ELSE pg_catalog.array_to_string(array(select rolname from pg_catalog.pg_roles where oid = any (pol.polroles) order by 1),',') END,
  pg_catalog.pg_get_expr(pol.polqual, pol.polrelid),
  CASE pol.polcmd WHEN 'r' THEN 'SELECT' END AS cmd
FROM pg_catalog.pg_policy pol
WHERE pol.polrelid = '16385' ORDER BY 1;",
    "SELECT oid, stxrelid::pg_catalog.regclass, stxnamespace::pg_catalog.regnamespace::pg_catalog.text AS nsp, stxname,
pg_catalog.pg_get_statisticsobjdef_columns(oid) AS columns,
  'd' = any(stxkind) AS ndist_enabled,
stxstattarget
FROM pg_catalog.pg_statistic_ext
WHERE stxrelid = '16385'
ORDER BY nsp, stxname;",
    "SELECT pubname
     , NULL
     , NULL
FROM pg_catalog.pg_publication p
     JOIN pg_catalog.pg_publication_namespace pn ON p.oid = pn.pnpubid
     JOIN pg_catalog.pg_class pc ON pc.relnamespace = pn.pnnspid
WHERE pc.oid ='16385' and pg_catalog.pg_relation_is_publishable('16385')
UNION
SELECT pubname
     , pg_get_expr(pr.prqual, c.oid)
     , (CASE WHEN pr.prattrs IS NOT NULL THEN
         (SELECT string_agg(attname, ', ')
           FROM pg_catalog.generate_series(0, pg_catalog.array_upper(pr.prattrs::pg_catalog.int2[], 1)) s,
                pg_catalog.pg_attribute
          WHERE attrelid = pr.prrelid AND attnum = prattrs[s])
        ELSE NULL END) FROM pg_catalog.pg_publication p
     JOIN pg_catalog.pg_publication_rel pr ON p.oid = pr.prpubid
     JOIN pg_catalog.pg_class c ON c.oid = pr.prrelid
WHERE pr.prrelid = '16385'
UNION
SELECT pubname
     , NULL
     , NULL
FROM pg_catalog.pg_publication p
WHERE p.puballtables AND pg_catalog.pg_relation_is_publishable('16385')
ORDER BY 1;",
    "SELECT c.oid::pg_catalog.regclass, c.relkind, inhdetachpending, pg_catalog.pg_get_expr(c.relpartbound, c.oid)
FROM pg_catalog.pg_class c, pg_catalog.pg_inherits i
WHERE c.oid = i.inhrelid AND i.inhparent = '16385'
ORDER BY pg_catalog.pg_get_expr(c.relpartbound, c.oid) = 'DEFAULT', c.oid::pg_catalog.regclass::pg_catalog.text;",
];

/// Statements that create the only table.
const TABLE: &str = "CREATE TABLE conditions (time timestamptz NOT NULL UNIQUE, \
                     place varchar(20) DEFAULT 'here', level numeric(8,2))";

/// Cluster with one table, and a session.
struct Client {
    cluster: Cluster,
    session: Session,
}

impl Client {
    fn new() -> Self {
        let cluster = Cluster::start(1);
        let session = cluster.session();
        let mut client = Self { cluster, session };
        assert_eq!(client.run(TABLE), "CREATE TABLE\n");
        client
    }

    fn run(&mut self, sql: &str) -> String {
        self.cluster.run(&mut self.session, sql)
    }

    /// Returns each row's values, separated by commas.
    fn rows(&mut self, sql: &str) -> Vec<String> {
        let answer = self.run(sql);
        assert!(!answer.contains("ERROR"), "{sql}\n{answer}");
        let mut lines: Vec<String> =
            answer.lines().skip(1).map(|line| line.replace('|', ",")).collect();
        assert!(lines.pop().is_some_and(|tag| tag.starts_with("SELECT ")), "{answer}");
        lines
    }
}

#[test]
fn psql_lists_tables_databases_and_roles() {
    let mut client = Client::new();
    assert_eq!(client.rows(NAMES), ["public,conditions,table,postgres"]);
    let index = "public,conditions_time_key,index,postgres,conditions";
    assert_eq!(client.rows(INDEXES), [index]);
    let names = ["hypertide", "postgres", "template0", "template1"];
    assert_eq!(
        client.rows(DATABASES),
        names.map(|name| format!("{name},hypertide,UTF8,C,C,NULL,libc,NULL"))
    );
    let roles = client.rows(ROLES);
    assert_eq!(roles, ["hypertide,t,t,t,t,t,-1,NULL,{},f,t", "postgres,t,t,t,t,t,-1,NULL,{},f,t"]);
}

#[test]
fn psql_describes_a_table() {
    let mut client = Client::new();
    assert_eq!(client.rows(FIND), ["16385,public,conditions"]);
    let relation = client.rows(RELATION);
    assert_eq!(relation, ["0,r,t,f,f,f,f,f,f,,0,,p,d,heap"]);
    assert_eq!(client.rows(RELATION_AND_OPTIONS), relation);
    assert_eq!(
        client.rows(COLUMNS),
        [
            "time,timestamp with time zone,NULL,t,NULL,,",
            "place,character varying(20),'here'::character varying,f,NULL,,",
            "level,numeric(8,2),NULL,f,NULL,,",
        ]
    );
    for sql in NOTHING {
        assert_eq!(client.rows(sql), [""; 0], "{sql}");
    }
    let sql = "SELECT a.attname FROM pg_index i JOIN pg_attribute a \
               ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey)";
    assert_eq!(client.rows(sql), ["time"]);
}

#[test]
fn psql_describes_a_view() {
    let mut client = Client::new();
    let found = client.rows(FIND_IN_SCHEMA);
    let [found] = found.as_slice() else { panic!("{found:?}") };
    let oid = found.strip_suffix(",hypertide,nodes").unwrap();
    let of_view = |sql: &str| sql.replace("16385", oid);
    let relation = client.rows(&of_view(RELATION));
    assert_eq!(relation, ["0,v,f,t,f,f,f,f,f,,0,,p,n,NULL"]);
    let columns = client.rows(&of_view(COLUMNS));
    assert_eq!(columns.first().unwrap(), "node_name,text,NULL,f,NULL,,");
    assert_eq!(columns.len(), 13);

    let all = client.rows(ALL_RELATIONS);
    for relation in [
        "hypertide,nodes,view,hypertide",
        "information_schema,tables,view,hypertide",
        "public,conditions,table,postgres",
        "timescaledb_information,chunks,view,hypertide",
    ] {
        assert!(all.iter().any(|row| row == relation), "{relation} is not in {all:?}");
    }
    // Without a schema, `\\dv` lists only what the search path reaches.
    let visible = "SELECT c.relname FROM pg_class c WHERE pg_table_is_visible(c.oid) AND relnamespace <> 11 ORDER BY 1";
    assert_eq!(client.rows(visible), ["conditions", "conditions_time_key"]);
    let sql = "SELECT 'hypertide.nodes'::regclass::oid, c.oid::regclass, format_type(1009, -1) \
               FROM pg_class c WHERE c.relname = 'nodes'";
    assert_eq!(client.rows(sql), [format!("{oid},hypertide.nodes,text[]")]);
}

#[test]
fn names_and_numbers_of_relations() {
    let mut client = Client::new();
    let sql = "SELECT 'conditions'::regclass, 'public.conditions'::regclass::oid, c.oid::regclass, \
               'pg_class'::regclass::int, relnamespace::regnamespace, relowner::regrole \
               FROM pg_class c WHERE c.relkind = 'r' AND c.oid > 16383";
    assert_eq!(client.rows(sql), ["conditions,16385,conditions,1259,public,postgres"]);
    let sql = "SELECT c.oid::regclass FROM pg_class c WHERE c.relkind = 'i'";
    assert_eq!(client.rows(sql), ["conditions_time_key"]);
    let answer = client.run("SELECT 'nope'::regclass");
    assert_eq!(answer, "ERROR 42P01: relation \"nope\" does not exist\n");
}

#[test]
fn every_table_can_be_read() {
    let mut client = Client::new();
    for table in SYSTEM_TABLES.iter() {
        client.rows(&format!("SELECT count(*) FROM {}.{}", table.schema, table.name));
    }
}

#[test]
fn a_connection_limit_beyond_integer_leaves_the_roles_readable() {
    let mut client = Client::new();
    assert_eq!(client.run("CREATE ROLE many CONNECTION LIMIT 3000000000"), "CREATE ROLE\n");
    assert_eq!(client.rows("SELECT rolname FROM pg_roles WHERE rolconnlimit IS NULL"), ["many"]);
}

#[test]
fn tools_get_plans_as_json_and_xml() {
    let mut client = Client::new();
    let answer =
        client.run("EXPLAIN (FORMAT JSON, ANALYZE, SUMMARY, VERBOSE) SELECT 1 WHERE random() < 2");
    let document = &answer[answer.find('[').unwrap()..=answer.rfind(']').unwrap()];
    let document: serde_json::Value = serde_json::from_str(document).expect(document);
    assert_eq!(document[0]["Plan"]["Plans"][0]["Node Type"], "FilterExec");
    assert!(document[0]["Execution Time"].is_number());
    let answer = client.run("EXPLAIN (FORMAT XML, VERBOSE) SELECT 1 WHERE random() < 2");
    assert!(
        answer.contains("<Node-Type>FilterExec</Node-Type>") && answer.contains("&lt; 2"),
        "{answer}"
    );
    assert!(client.run("EXPLAIN (FORMAT YAML) SELECT 1").starts_with("ERROR 0A000"));
}
