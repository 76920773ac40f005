//! Accounts in `pg_catalog`: `pg_roles`, `pg_authid`, `pg_user`, `pg_auth_members`, and the owners of tables.
//!
//! The privileges on all tables appear as PostgreSQL's predefined roles, and the roles that have them as their members.

use std::collections::BTreeSet;

use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{Privilege, Role, RoleId},
};

use super::{
    cells::{CatalogValue, Row},
    functions::{number, text},
    oid,
};

/// Columns of `pg_roles`.
pub(super) const ROLES: &str = "oid:oid rolname:name rolsuper:bool rolinherit:bool rolcreaterole:bool \
     rolcreatedb:bool rolcanlogin:bool rolreplication:bool rolconnlimit:int4 \
     rolpassword:text rolvaliduntil:timestamptz rolbypassrls:bool rolconfig:_text";
/// Columns of `pg_authid`.
pub(super) const AUTHID: &str = "oid:oid rolname:name rolsuper:bool rolinherit:bool rolcreaterole:bool \
     rolcreatedb:bool rolcanlogin:bool rolreplication:bool rolconnlimit:int4 \
     rolpassword:text rolvaliduntil:timestamptz rolbypassrls:bool";
/// Columns of `pg_user`.
pub(super) const USERS: &str = "usename:name usesysid:oid usecreatedb:bool usesuper:bool userepl:bool \
     usebypassrls:bool passwd:text valuntil:timestamptz useconfig:_text";
/// Columns of `pg_auth_members`.
pub(super) const MEMBERS: &str = "roleid:oid member:oid grantor:oid admin_option:bool";

/// Text in place of a password, in `pg_roles` and `pg_user` also for roles without one.
const PASSWORD: &str = "********";

/// Returns the id of the predefined role for a privilege, as in PostgreSQL.
const fn of_privilege(privilege: Privilege) -> RoleId {
    RoleId(match privilege {
        Privilege::Monitor => 3373,
        Privilege::ReadAllData => 6181,
        Privilege::WriteAllData => 6182,
    })
}

/// Returns the roles of the catalog, then the predefined ones.
fn all(image: &Image) -> impl Iterator<Item = Role> {
    let predefined = Privilege::ALL.map(|privilege| Role {
        id: of_privilege(privilege),
        name: privilege.name().to_owned(),
        superuser: false,
        login: false,
        password: None,
        valid_until_us: None,
        connection_limit: None,
        privileges: BTreeSet::new(),
    });
    image.catalog.roles().chain(predefined)
}

fn of_role(role: &Role) -> i64 {
    i64::from(role.id.0)
}

/// Returns the OID of the role that owns a table.
pub(super) fn of_owner(image: &Image, owner: &str) -> i64 {
    image.catalog.role(owner).map_or(oid::ROLE, |role| of_role(&role))
}

/// Rows of `pg_roles`.
pub(super) fn roles(image: &Image) -> Vec<Row> {
    all(image).map(|role| row(&role, CatalogValue::from(PASSWORD))).collect()
}

/// Rows of `pg_authid`. They show which roles have a password, but not the verifiers.
pub(super) fn authid(image: &Image) -> Vec<Row> {
    let password = |role: &Role| CatalogValue::from(role.password.as_ref().map(|_| PASSWORD));
    all(image).map(|role| row(&role, password(&role))).collect()
}

fn row(role: &Role, password: CatalogValue) -> Row {
    let Role { superuser, login, .. } = *role;
    let mut row = vec![CatalogValue::from(of_role(role)), CatalogValue::from(role.name.as_str())];
    row.extend([superuser, true, superuser, superuser, login, false].map(CatalogValue::from));
    row.push(CatalogValue::from(role.connection_limit.map_or(-1, i64::from)));
    row.extend([password, valid_until(role), CatalogValue::from(superuser)]);
    row
}

fn valid_until(role: &Role) -> CatalogValue {
    role.valid_until_us.map_or(CatalogValue::Null, CatalogValue::from)
}

/// Rows of `pg_user`: the roles that can log in.
pub(super) fn users(image: &Image) -> Vec<Row> {
    let row = |role: Role| {
        let mut row =
            vec![CatalogValue::from(role.name.as_str()), CatalogValue::from(of_role(&role))];
        row.extend([role.superuser, role.superuser, false, role.superuser].map(CatalogValue::from));
        row.extend([CatalogValue::from(PASSWORD), valid_until(&role)]);
        row
    };
    image.catalog.roles().filter(|role| role.login).map(row).collect()
}

/// Rows of `pg_auth_members`.
pub(super) fn members(image: &Image) -> Vec<Row> {
    let mut rows = Vec::new();
    for role in image.catalog.roles() {
        for privilege in &role.privileges {
            let group = i64::from(of_privilege(*privilege).0);
            let mut row = [group, of_role(&role), oid::ROLE].map(CatalogValue::from).to_vec();
            row.push(CatalogValue::from(false));
            rows.push(row);
        }
    }
    rows
}

/// Returns the OID of the role with this name.
pub(super) fn oid(image: &Image, name: &str) -> Option<i64> {
    all(image).find(|role| role.name == name).map(|role| of_role(&role))
}

/// Returns the name of the role with this OID.
pub(super) fn name(image: &Image, oid: i64) -> Option<String> {
    all(image).find(|role| of_role(role) == oid).map(|role| role.name)
}

/// Returns the role that the first argument of a function gives by name or OID.
pub(super) fn argument(image: &Image, values: &[ScalarValue]) -> Option<Role> {
    let by_name = text(values, 0).and_then(|name| image.catalog.role(&name));
    by_name.or_else(|| {
        let oid = number(values, 0)?;
        image.catalog.roles().find(|role| of_role(role) == oid)
    })
}
