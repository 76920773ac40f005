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
    functions::{number, text},
    oid,
};
use crate::system_catalog::typed_row::typed_row;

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

/// Returns `rolconnlimit`: -1 without a limit, and NULL for one that CREATE ROLE accepts but an `integer` cannot hold.
fn shown_limit(limit: Option<u32>) -> Option<i64> {
    limit.map_or(Ok(-1), i32::try_from).ok().map(i64::from)
}

/// Returns the OID of the role that owns a table.
pub(super) fn of_owner(image: &Image, owner: &str) -> i64 {
    image.catalog.role(owner).map_or(oid::ROLE, |role| of_role(&role))
}

typed_row! {
    /// Row of `pg_roles`.
    pub(crate) struct RoleRow {
        oid: Oid,
        rolname: Name,
        rolsuper: Bool,
        rolinherit: Bool = true,
        rolcreaterole: Bool,
        rolcreatedb: Bool,
        rolcanlogin: Bool,
        rolreplication: Bool = false,
        rolconnlimit: Option<Int4>,
        rolpassword: Text = PASSWORD.into(),
        rolvaliduntil: Option<TimestampTz>,
        rolbypassrls: Bool,
        rolconfig: Option<TextArray> = None,
    }
}

pub(crate) fn roles(image: &Image) -> Vec<RoleRow> {
    let rows = all(image).map(|role| RoleRow {
        oid: of_role(&role),
        rolname: role.name,
        rolsuper: role.superuser,
        rolcreaterole: role.superuser,
        rolcreatedb: role.superuser,
        rolcanlogin: role.login,
        rolconnlimit: shown_limit(role.connection_limit),
        rolvaliduntil: role.valid_until_us,
        rolbypassrls: role.superuser,
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_authid`. It shows if the role has a password, but not the verifier.
    pub(crate) struct AuthIdRow {
        oid: Oid,
        rolname: Name,
        rolsuper: Bool,
        rolinherit: Bool = true,
        rolcreaterole: Bool,
        rolcreatedb: Bool,
        rolcanlogin: Bool,
        rolreplication: Bool = false,
        rolconnlimit: Option<Int4>,
        rolpassword: Option<Text>,
        rolvaliduntil: Option<TimestampTz>,
        rolbypassrls: Bool,
    }
}

pub(crate) fn authid(image: &Image) -> Vec<AuthIdRow> {
    let rows = all(image).map(|role| AuthIdRow {
        oid: of_role(&role),
        rolname: role.name,
        rolsuper: role.superuser,
        rolcreaterole: role.superuser,
        rolcreatedb: role.superuser,
        rolcanlogin: role.login,
        rolconnlimit: shown_limit(role.connection_limit),
        rolpassword: role.password.map(|_| PASSWORD.into()),
        rolvaliduntil: role.valid_until_us,
        rolbypassrls: role.superuser,
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_user`: a role that can log in.
    pub(crate) struct UserRow {
        usename: Name,
        usesysid: Oid,
        usecreatedb: Bool,
        usesuper: Bool,
        userepl: Bool = false,
        usebypassrls: Bool,
        passwd: Text = PASSWORD.into(),
        valuntil: Option<TimestampTz>,
        useconfig: Option<TextArray> = None,
    }
}

pub(crate) fn users(image: &Image) -> Vec<UserRow> {
    let rows = image.catalog.roles().filter(|role| role.login).map(|role| UserRow {
        usesysid: of_role(&role),
        usename: role.name,
        usecreatedb: role.superuser,
        usesuper: role.superuser,
        usebypassrls: role.superuser,
        valuntil: role.valid_until_us,
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_auth_members`.
    pub(crate) struct MembershipRow {
        roleid: Oid,
        member: Oid,
        grantor: Oid = oid::ROLE,
        admin_option: Bool = false,
    }
}

pub(crate) fn members(image: &Image) -> Vec<MembershipRow> {
    let mut rows = Vec::new();
    for role in image.catalog.roles() {
        for privilege in &role.privileges {
            let roleid = of_privilege(*privilege).0.into();
            rows.push(MembershipRow { roleid, member: of_role(&role) });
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
