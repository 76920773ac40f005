//! Accounts in `pg_catalog`: roles with their members and their settings.

pub(crate) mod access_lists;
pub(crate) mod policies;
pub(super) mod privileges;

use hypertide_meta::{
    Image,
    catalog::{DATABASE_OWNER, Privilege, Role, RoleFlag, RoleId, SettingsTarget},
};

use super::oid;
use crate::typed_row::typed_row;

/// Text in place of a password, in `pg_roles` and `pg_user` also for roles without one.
const PASSWORD: &str = "********";
/// The predefined roles with PostgreSQL's OIDs.
const PREDEFINED: [(u32, &str); 4] = [
    (6181, Privilege::ReadAllData.name()),
    (6182, Privilege::WriteAllData.name()),
    (3373, Privilege::Monitor.name()),
    (6171, DATABASE_OWNER),
];

/// Returns the roles of the catalog, then the predefined ones.
pub(crate) fn all(image: &Image) -> impl Iterator<Item = Role> {
    image.catalog.roles().chain(PREDEFINED.map(|(id, name)| Role::new(RoleId(id), name)))
}

/// Returns true if a role has a flag, or may do what it allows because it is a superuser.
fn may(role: &Role, flag: RoleFlag) -> bool {
    role.superuser || role.flags.contains(&flag)
}

fn verifier(role: &Role) -> Option<String> {
    role.password.as_ref().map(|verifier| verifier.as_str().to_owned())
}

fn setting_texts(values: &[(String, String)]) -> Vec<String> {
    values.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

/// Returns the settings of a role in all databases; `None` if it has none.
fn config(image: &Image, role: &Role) -> Option<Vec<String>> {
    let values = image
        .catalog
        .login_settings(&SettingsTarget { role: Some(role.name.clone()), database: None });
    (!values.is_empty()).then(|| setting_texts(values))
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
    oid(image, owner).unwrap_or(oid::ROLE)
}

typed_row! {
    /// Row of `pg_roles`.
    pub(crate) struct RoleRow {
        oid: Oid,
        rolname: Name,
        rolsuper: Bool,
        rolinherit: Bool,
        rolcreaterole: Bool,
        rolcreatedb: Bool,
        rolcanlogin: Bool,
        rolreplication: Bool,
        rolconnlimit: Option<Int4>,
        rolpassword: Text = PASSWORD.into(),
        rolvaliduntil: Option<TimestampTz>,
        rolbypassrls: Bool,
        rolconfig: Option<TextArray>,
    }
}

pub(crate) fn roles(image: &Image) -> Vec<RoleRow> {
    let rows = all(image).map(|role| RoleRow {
        oid: of_role(&role),
        rolname: role.name.clone(),
        rolsuper: role.superuser,
        rolcreaterole: may(&role, RoleFlag::CreateRole),
        rolcreatedb: may(&role, RoleFlag::CreateDb),
        rolcanlogin: role.login,
        rolinherit: role.inherits(),
        rolreplication: role.flags.contains(&RoleFlag::Replication),
        rolconnlimit: shown_limit(role.connection_limit),
        rolconfig: config(image, &role),
        rolvaliduntil: role.valid_until_us,
        rolbypassrls: may(&role, RoleFlag::BypassRls),
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_authid`, with the verifier of the password.
    pub(crate) struct AuthIdRow {
        oid: Oid,
        rolname: Name,
        rolsuper: Bool,
        rolinherit: Bool,
        rolcreaterole: Bool,
        rolcreatedb: Bool,
        rolcanlogin: Bool,
        rolreplication: Bool,
        rolconnlimit: Option<Int4>,
        rolpassword: Option<Text>,
        rolvaliduntil: Option<TimestampTz>,
        rolbypassrls: Bool,
    }
}

pub(crate) fn authid(image: &Image) -> Vec<AuthIdRow> {
    let rows = all(image).map(|role| AuthIdRow {
        oid: of_role(&role),
        rolname: role.name.clone(),
        rolsuper: role.superuser,
        rolcreaterole: may(&role, RoleFlag::CreateRole),
        rolcreatedb: may(&role, RoleFlag::CreateDb),
        rolcanlogin: role.login,
        rolinherit: role.inherits(),
        rolreplication: role.flags.contains(&RoleFlag::Replication),
        rolconnlimit: shown_limit(role.connection_limit),
        rolpassword: verifier(&role),
        rolvaliduntil: role.valid_until_us,
        rolbypassrls: may(&role, RoleFlag::BypassRls),
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_user` and `pg_shadow`: a role that can log in.
    pub(crate) struct UserRow {
        usename: Name,
        usesysid: Oid,
        usecreatedb: Bool,
        usesuper: Bool,
        userepl: Bool,
        usebypassrls: Bool,
        passwd: Option<Text>,
        valuntil: Option<TimestampTz>,
        useconfig: Option<TextArray>,
    }
}

pub(crate) fn users(image: &Image) -> Vec<UserRow> {
    shadow(image).into_iter().map(|row| UserRow { passwd: Some(PASSWORD.into()), ..row }).collect()
}

pub(crate) fn shadow(image: &Image) -> Vec<UserRow> {
    let rows = image.catalog.roles().filter(|role| role.login).map(|role| UserRow {
        usesysid: of_role(&role),
        usename: role.name.clone(),
        usecreatedb: may(&role, RoleFlag::CreateDb),
        usesuper: role.superuser,
        userepl: role.flags.contains(&RoleFlag::Replication),
        usebypassrls: may(&role, RoleFlag::BypassRls),
        passwd: verifier(&role),
        valuntil: role.valid_until_us,
        useconfig: config(image, &role),
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_auth_members`.
    pub(crate) struct MembershipRow {
        roleid: Oid,
        member: Oid,
        grantor: Oid,
        admin_option: Bool,
    }
}

pub(crate) fn members(image: &Image) -> Vec<MembershipRow> {
    let mut rows = Vec::new();
    for role in image.catalog.roles() {
        rows.extend(role.memberships().map(|(group, terms)| MembershipRow {
            roleid: of_owner(image, group),
            member: of_role(&role),
            grantor: of_owner(image, &terms.grantor),
            admin_option: terms.is_admin,
        }));
    }
    rows
}

typed_row! {
    /// Row of `pg_group`: a role that cannot log in.
    pub(crate) struct GroupRow {
        groname: Name,
        grosysid: Oid,
        grolist: OidArray,
    }
}

pub(crate) fn groups(image: &Image) -> Vec<GroupRow> {
    let members = members(image);
    let rows = all(image).filter(|role| !role.login).map(|role| GroupRow {
        grosysid: of_role(&role),
        grolist: members
            .iter()
            .filter(|row| row.roleid == of_role(&role))
            .map(|row| row.member)
            .collect(),
        groname: role.name,
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_db_role_setting`. The OID 0 stands for all.
    pub(crate) struct RoleSettingRow {
        setdatabase: Oid,
        setrole: Oid,
        setconfig: TextArray,
    }
}

pub(crate) fn settings(image: &Image) -> Vec<RoleSettingRow> {
    let databases = image.catalog.databases().filter(|database| !database.settings.is_empty());
    let of_databases = databases.map(|database| RoleSettingRow {
        setdatabase: database.id.oid().into(),
        setrole: 0,
        setconfig: setting_texts(&Vec::from_iter(database.settings.clone())),
    });
    let of_roles = image.catalog.all_login_settings().map(|row| RoleSettingRow {
        setdatabase: row.target.database.map_or(0, |id| id.oid().into()),
        setrole: row.target.role.as_ref().map_or(0, |role| of_owner(image, role)),
        setconfig: setting_texts(&row.values),
    });
    of_databases.chain(of_roles).collect()
}

/// Returns the OID of the role with this name.
pub(super) fn oid(image: &Image, name: &str) -> Option<i64> {
    let predefined = || PREDEFINED.iter().find(|(_, known)| *known == name).map(|(id, _)| *id);
    image.catalog.role_id(name).map(|id| id.0).or_else(predefined).map(i64::from)
}

/// Returns the name of the role with this OID.
pub(super) fn name(image: &Image, oid: i64) -> Option<String> {
    all(image).find(|role| of_role(role) == oid).map(|role| role.name)
}
