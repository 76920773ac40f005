//! The views of `information_schema` about privileges and roles. They show what concerns the current user.

use hypertide_meta::catalog::Relation;
use hypertide_proto::acl::{AclMode, PUBLIC};

use super::information::yes_or_no;
use crate::{
    pg_catalog::{roles, roles::access_lists::column_privileges},
    row_source::SystemTableContext,
    typed_row::typed_row,
};

/// One privilege of an item.
struct SingleGrant<'a> {
    relation: Relation<'a>,
    grantor: String,
    grantee: String,
    privilege: AclMode,
    is_grantable: bool,
}

/// Returns the grants by or to the roles of the current user, and `with_public` those to PUBLIC.
fn single_grants<'a>(
    context: &'a SystemTableContext<'_>,
    with_public: bool,
) -> Vec<SingleGrant<'a>> {
    let catalog = &context.snapshot.image.catalog;
    let mut grants = Vec::new();
    for relation in catalog.relations() {
        let list = catalog.relation_access(relation);
        for item in list.items.iter() {
            let is_public = item.grantee == PUBLIC;
            if (is_public && with_public)
                || context.rights.inherits_from(&item.grantor)
                || context.rights.inherits_from(&item.grantee)
            {
                let is_owner =
                    catalog.inherited_roles(&item.grantee).contains(&list.owner.as_ref());
                grants.extend(item.privileges.iter().map(|privilege| SingleGrant {
                    relation,
                    grantor: item.grantor.clone(),
                    grantee: if is_public { "PUBLIC".to_owned() } else { item.grantee.clone() },
                    privilege,
                    is_grantable: is_owner || item.options.intersects(privilege),
                }));
            }
        }
    }
    grants
}

fn is_on_table(grant: &SingleGrant<'_>) -> bool {
    matches!(grant.relation, Relation::View(_)) || grant.relation.kind() == "table"
}

typed_row! {
    /// Row of `table_privileges` and `role_table_grants`.
    pub(crate) struct TableGrantRow {
        grantor: Text,
        grantee: Text,
        table_schema: Text,
        table_name: Text,
        privilege_type: Text,
        is_grantable: Text,
        with_hierarchy: Text,
    }
}

pub(crate) fn tables<const WITH_PUBLIC: bool>(
    context: &SystemTableContext<'_>,
) -> Vec<TableGrantRow> {
    let rows = single_grants(context, WITH_PUBLIC).into_iter().filter(is_on_table).map(|grant| {
        TableGrantRow {
            grantor: grant.grantor,
            grantee: grant.grantee,
            table_schema: grant.relation.schema().into(),
            table_name: grant.relation.name().into(),
            privilege_type: grant.privilege.to_string(),
            is_grantable: yes_or_no(grant.is_grantable),
            with_hierarchy: yes_or_no(grant.privilege == AclMode::SELECT),
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `column_privileges` and `role_column_grants`.
    pub(crate) struct ColumnGrantRow {
        grantor: Text,
        grantee: Text,
        table_schema: Text,
        table_name: Text,
        column_name: Text,
        privilege_type: Text,
        is_grantable: Text,
    }
}

pub(crate) fn columns<const WITH_PUBLIC: bool>(
    context: &SystemTableContext<'_>,
) -> Vec<ColumnGrantRow> {
    let grants = single_grants(context, WITH_PUBLIC).into_iter().filter(is_on_table);
    let rows =
        grants.filter(|grant| column_privileges().intersects(grant.privilege)).flat_map(|grant| {
            grant.relation.columns().into_iter().map(move |column| ColumnGrantRow {
                grantor: grant.grantor.clone(),
                grantee: grant.grantee.clone(),
                table_schema: grant.relation.schema().into(),
                table_name: grant.relation.name().into(),
                column_name: column.name,
                privilege_type: grant.privilege.to_string(),
                is_grantable: yes_or_no(grant.is_grantable),
            })
        });
    rows.collect()
}

typed_row! {
    /// Row of `usage_privileges` and `role_usage_grants`.
    pub(crate) struct UsageGrantRow {
        grantor: Text,
        grantee: Text,
        object_schema: Text,
        object_name: Text,
        object_type: Text = "SEQUENCE".into(),
        privilege_type: Text = "USAGE".into(),
        is_grantable: Text,
    }
}

pub(crate) fn usage<const WITH_PUBLIC: bool>(
    context: &SystemTableContext<'_>,
) -> Vec<UsageGrantRow> {
    let grants = single_grants(context, WITH_PUBLIC).into_iter();
    let rows =
        grants.filter(|grant| grant.privilege == AclMode::USAGE).map(|grant| UsageGrantRow {
            grantor: grant.grantor,
            grantee: grant.grantee,
            object_schema: grant.relation.schema().into(),
            object_name: grant.relation.name().into(),
            is_grantable: yes_or_no(grant.is_grantable),
        });
    rows.collect()
}

typed_row! {
    /// Row of `enabled_roles`.
    pub(crate) struct EnabledRoleRow {
        role_name: Text,
    }
}

pub(crate) fn enabled_roles(context: &SystemTableContext<'_>) -> Vec<EnabledRoleRow> {
    let roles =
        roles::all(&context.snapshot.image).filter(|role| context.rights.inherits_from(&role.name));
    roles.map(|role| EnabledRoleRow { role_name: role.name }).collect()
}

typed_row! {
    /// Row of `applicable_roles` and `administrable_role_authorizations`.
    pub(crate) struct ApplicableRoleRow {
        grantee: Text,
        role_name: Text,
        is_grantable: Text,
    }
}

pub(crate) fn memberships<const ONLY_ADMIN: bool>(
    context: &SystemTableContext<'_>,
) -> Vec<ApplicableRoleRow> {
    let mut rows = Vec::new();
    for role in context
        .snapshot
        .image
        .catalog
        .roles()
        .filter(|role| context.rights.inherits_from(&role.name))
    {
        let shown = role.memberships().filter(|(_, terms)| terms.is_admin || !ONLY_ADMIN);
        rows.extend(shown.map(|(group, terms)| ApplicableRoleRow {
            grantee: role.name.clone(),
            role_name: group.to_owned(),
            is_grantable: yes_or_no(terms.is_admin),
        }));
    }
    rows
}
