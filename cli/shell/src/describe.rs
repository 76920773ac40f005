//! The commands that show the catalog: `\d` and its family, `\l`, `\sf` and `\sv`.

mod listings;
mod pattern;
mod relation;

use anyhow::{Context, ensure};
use hypertide_syntax::quoting::quote_literal;

use self::{listings::ObjectListing, pattern::NamePattern};
use super::{result_set::ResultSet, session::Session};

/// Runs a command such as `dtS+`, and returns the tables to print.
pub(super) async fn run(
    session: &mut Session,
    command: &str,
    pattern: Option<&str>,
) -> anyhow::Result<Vec<ResultSet>> {
    let has_details = command.contains('+');
    let name = command.replace(['S', '+'], "");
    if let ("d", Some(text)) = (name.as_str(), pattern) {
        let sql = build_query(&listings::RELATIONS, relation::IDENTITY, "true", pattern)?;
        let mut results = Vec::new();
        for identity in session.query(&sql).await?.into_rows()? {
            results.push(relation::describe(session, &identity, has_details).await?);
        }
        ensure!(!results.is_empty(), "Did not find any relation named \"{text}\".");
        return Ok(results);
    }
    let (listing, mut condition) = choose_listing(&name)
        .with_context(|| format!("invalid command \\{command}; try \\? for help"))?;
    if pattern.is_none() && !command.contains('S') {
        condition = format!("{condition} AND {}", listing.of_users);
    }
    let mut columns = vec![listing.columns];
    columns.extend(
        (listing.title == listings::RELATIONS.title && name.contains('i'))
            .then_some(listings::INDEXED_TABLE),
    );
    columns.extend(has_details.then_some(listing.details));
    let mut result =
        session.query(&build_query(&listing, &columns.join(", "), &condition, pattern)?).await?;
    result.title = Some(listing.title.to_owned());
    Ok(vec![result])
}

/// Returns the listing of a command, and the condition for its kinds of object.
fn choose_listing(name: &str) -> Option<(ObjectListing, String)> {
    let (listing, condition) = match name {
        "d" => (listings::RELATIONS, "relkind <> 'i'"),
        "dp" | "z" => (listings::PRIVILEGES, "relkind <> 'i'"),
        "df" => (listings::FUNCTIONS, "true"),
        "dfn" => (listings::FUNCTIONS, "prokind = 'f'"),
        "dfp" => (listings::FUNCTIONS, "prokind = 'p'"),
        "dfw" => (listings::FUNCTIONS, "prokind = 'w'"),
        "dfa" | "da" => (listings::FUNCTIONS, "prokind = 'a'"),
        "dft" => (listings::FUNCTIONS, "pg_get_function_result(o.oid) = 'trigger'"),
        "dT" => (listings::TYPES, "typrelid = 0 AND o.oid NOT IN (SELECT typarray FROM pg_type)"),
        "dD" => (listings::DOMAINS, "typtype = 'd'"),
        "dn" => (listings::SCHEMAS, "true"),
        "du" | "dg" => (listings::ROLES, "true"),
        "l" | "list" => (listings::DATABASES, "true"),
        "dx" => (listings::EXTENSIONS, "true"),
        "dconfig" => (listings::SETTINGS, "true"),
        _ => {
            let kinds = name.strip_prefix('d')?.chars().map(|letter| match letter {
                't' => Some("'r'"),
                'v' => Some("'v'"),
                'm' => Some("'m'"),
                'i' => Some("'i'"),
                's' => Some("'S'"),
                _ => None,
            });
            let kinds = kinds.collect::<Option<Vec<_>>>()?.join(", ");
            return Some((listings::RELATIONS, format!("relkind IN ({kinds})")));
        }
    };
    Some((listing, condition.to_owned()))
}

fn build_query(
    listing: &ObjectListing,
    columns: &str,
    condition: &str,
    pattern: Option<&str>,
) -> anyhow::Result<String> {
    let ObjectListing { from, name, schema, order, .. } = listing;
    let pattern = NamePattern::parse(pattern.unwrap_or("*"), schema.is_some())?;
    let mut sql = format!("SELECT {columns} FROM {from}");
    let mut conditions = vec![condition.to_owned(), format!("{name} ~ {}", pattern.name)];
    if let Some((column, is_visible)) = schema {
        sql += &format!(" JOIN pg_namespace n ON n.oid = {column}");
        conditions.push(match pattern.schema {
            Some(schema) => format!("nspname ~ {schema}"),
            None => format!("{is_visible}(o.oid)"),
        });
    }
    Ok(format!("{sql} WHERE {} ORDER BY {order}", conditions.join(" AND ")))
}

/// Returns the statement that creates a function (`sf`) or a view (`sv`). With `+`, its lines are numbered.
pub(super) async fn definition(
    session: &mut Session,
    command: &str,
    name: &str,
) -> anyhow::Result<String> {
    let literal = quote_literal(name);
    let is_view = command.starts_with("sv");
    let sql = if is_view {
        format!(
            "SELECT format(E'CREATE %s VIEW %I.%I AS\\n%s', CASE relkind WHEN 'm' THEN 'MATERIALIZED' ELSE 'OR REPLACE' END, \
             nspname, relname, rtrim(pg_get_viewdef(o.oid, true), ';')) \
             FROM pg_class o JOIN pg_namespace n ON n.oid = relnamespace \
             WHERE o.oid = {literal}::regclass AND relkind IN ('v', 'm')"
        )
    } else {
        format!(
            "SELECT pg_get_functiondef({literal}::{}::oid)",
            if name.ends_with(')') { "regprocedure" } else { "regproc" }
        )
    };
    let text = session.query_column(&sql).await?.concat();
    ensure!(!text.is_empty(), "{name} {}", if is_view { "is not a view" } else { "is built in" });
    if !command.ends_with('+') {
        return Ok(text.trim_end().to_owned());
    }
    // The errors of a function count from the first line of its body.
    let starts_body = |line: &str| {
        is_view || ["AS ", "BEGIN ", "RETURN "].iter().any(|word| line.starts_with(word))
    };
    let head = text.lines().take_while(|line| !starts_body(line)).count();
    let lines = text.lines().enumerate().map(|(at, line)| match at.checked_sub(head) {
        Some(before) => format!("{:<7} {line}", before + 1),
        None => format!("        {line}"),
    });
    Ok(lines.collect::<Vec<_>>().join("\n"))
}
