//! `pg_policy`, `pg_policies` and `row_security_active`.

use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{POLICIES_MAX, Table, TablePolicy},
};
use hypertide_proto::row_security::PolicyCommand;

use crate::{
    pg_catalog::{
        definitions::DefinitionSource,
        functions::text,
        oid::{self, SessionCatalog},
    },
    typed_row::{signed, typed_row},
    view_query::policy_text::current_condition,
};

/// OID of `pg_policy`.
pub(crate) const PG_POLICY: i64 = 3256;
/// First OID of policies.
const FIRST_OID: i64 = 750_000_000;

typed_row! {
    /// Row of `pg_policy`.
    pub(crate) struct RowPolicyRow {
        oid: Oid,
        polname: Name,
        polrelid: Oid,
        polcmd: Char,
        polpermissive: Bool,
        polroles: OidArray,
        polqual: Option<NodeTree>,
        polwithcheck: Option<NodeTree>,
    }
}

pub(crate) fn policies(image: &Image) -> Vec<RowPolicyRow> {
    let rows = image.catalog.tables().flat_map(Table::policies).map(|own| {
        let TablePolicy { table, name, policy } = own;
        let show = |condition| current_condition(&image.catalog, table, condition);
        RowPolicyRow {
            oid: policy_oid(own),
            polname: name.to_owned(),
            polrelid: oid::of_table(table),
            polcmd: match policy.command {
                PolicyCommand::All => '*',
                PolicyCommand::Select => 'r',
                PolicyCommand::Insert => 'a',
                PolicyCommand::Update => 'w',
                PolicyCommand::Delete => 'd',
            },
            polpermissive: policy.is_permissive,
            polroles: if policy.roles.is_empty() {
                vec![0]
            } else {
                policy.roles.iter().map(|role| super::of_owner(image, role)).collect()
            },
            polqual: policy.using.as_ref().map(show),
            polwithcheck: policy.check.as_ref().map(show),
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_policies`.
    pub(crate) struct PolicyListRow {
        schemaname: Name,
        tablename: Name,
        policyname: Name,
        permissive: Text,
        roles: NameArray,
        cmd: Text,
        qual: Option<Definition>,
        with_check: Option<Definition>,
    }
}

pub(crate) fn policy_list(image: &Image) -> Vec<PolicyListRow> {
    let rows = image.catalog.tables().flat_map(Table::policies).map(
        |TablePolicy { table, name, policy }| {
            let show = |condition| {
                DefinitionSource::Expression(
                    current_condition(&image.catalog, table, condition),
                    oid::of_table(table),
                )
            };
            PolicyListRow {
                schemaname: table.schema.clone(),
                tablename: table.name.clone(),
                policyname: name.to_owned(),
                permissive: if policy.is_permissive { "PERMISSIVE" } else { "RESTRICTIVE" }
                    .to_owned(),
                roles: if policy.roles.is_empty() {
                    vec!["public".to_owned()]
                } else {
                    policy.roles.clone()
                },
                cmd: policy.command.word().to_owned(),
                qual: policy.using.as_ref().map(show),
                with_check: policy.check.as_ref().map(show),
            }
        },
    );
    rows.collect()
}

pub(crate) fn policy_oid(own: TablePolicy<'_>) -> i64 {
    FIRST_OID + signed(own.table.id.0) * i64::from(POLICIES_MAX) + i64::from(own.policy.number)
}

/// `row_security_active(table)`.
pub(crate) fn is_active(session: &SessionCatalog, values: &[ScalarValue]) -> Option<bool> {
    let relation = oid::relation(session, oid::of_name(session, &text(values, 0)?)?)?;
    Some(
        session
            .catalog
            .table(relation.id())
            .is_some_and(|table| session.rights.row_security(table).is_some()),
    )
}
