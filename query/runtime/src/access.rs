//! Access control: the one place that decides what a role may do.
//!
//! ```text
//! function that is called ──────┐
//! command for the catalog ──────┼──> Rights::check ──> runs, or SQLSTATE 42501
//! table or view that is read ───┤
//! table that is written ────────┘
//! ```
//!
//! - Each statement looks up its role again, so that ALTER ROLE, GRANT and DROP ROLE take effect at the next one. Cached plans
//!   last only as long as the definitions of the catalog, which include roles and grants.
//! - The binder asks for the right to each relation that it resolves (`session/session_schema.rs`), within a view for that of the
//!   view's owner.
//! - Each command has its rule in `commands.rs`, and each administrative function its right in its descriptor; neither compiles
//!   without.

mod commands;
mod object;
mod role_commands;

use std::sync::Arc;

use hypertide_meta::{
    Image,
    catalog::{
        AccessList, AclObject, Catalog, DEFAULT_CHUNK_SCHEMA, Privilege, Relation, Role, RoleFlag,
        RoleId, Routine, RowSecurity, TEMP_SCHEMA, Table,
    },
};
use hypertide_proto::{acl::AclMode, row_security::ViewOption, tls::ClientCertificate};

pub use self::object::{ChangeRights, Object, Right};
use crate::Error;

/// Name of the first superuser, which is also the default role of Flight SQL clients on an open cluster.
pub const SUPERUSER: &str = "hypertide";
const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// Rights of a role at the time of a statement.
#[derive(Clone, Debug)]
pub struct Rights {
    image: Arc<Image>,
    /// The role, without its password.
    role: Role,
    origin: TextOrigin,
    /// True if FORCE ROW LEVEL SECURITY has no effect.
    ignores_force: bool,
}

/// All that can tell apart two rights of one role in one catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RightsMode {
    origin: TextOrigin,
    ignores_force: bool,
}

/// The author of the SQL text whose names are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum TextOrigin {
    /// A client. A relation also needs USAGE on its schema.
    Client,
    /// The catalog, for a view or a default. The schemas were checked when the text was stored.
    Stored,
    /// The server, which may use the rows of all tables and views. Sequences and functions are checked as usual.
    Server,
}

impl Rights {
    /// Returns the rights of a role, even if it is predefined or has expired.
    pub fn of_name(image: &Arc<Image>, name: &str) -> Self {
        Self::of_role(
            image,
            image.catalog.role(name).unwrap_or_else(|| Role::new(RoleId::default(), name)),
        )
    }

    fn of_role(image: &Arc<Image>, role: Role) -> Self {
        Self {
            image: Arc::clone(image),
            role: Role { password: None, ..role },
            origin: TextOrigin::Client,
            ignores_force: false,
        }
    }

    /// Follows the roles that a session has taken on, from its login to the current one. The catalog may have changed since.
    pub fn of_session(image: &Arc<Image>, roles: [&str; 3], now_us: i64) -> Result<Self, Error> {
        let [login, session_user, current_user] = roles;
        let catalog = &image.catalog;
        let mut role = valid_role(catalog, login, now_us)?;
        for (name, accepts_members) in [(session_user, false), (current_user, true)] {
            if name == role.name {
                continue;
            }
            if !(role.superuser
                || (accepts_members && catalog.joined_roles(&role.name).contains(&name)))
            {
                return Err(denied(format_args!("permission denied to set role \"{name}\"")).with_hint(match accepts_members {
                    true => "Only its members and superusers can become a role. RESET ROLE returns to your own.",
                    false => "Only superusers can change the session user.",
                }));
            }
            role = valid_role(catalog, name, now_us)?;
        }
        Ok(Self::of_role(image, role))
    }

    /// Returns the rights with which the stored texts of a relation run: those of its owner, unless it has `security_invoker`.
    pub fn of_owner(&self, relation: Relation<'_>) -> Self {
        let origin =
            if self.origin == TextOrigin::Server { self.origin } else { TextOrigin::Stored };
        let view = if let Relation::View(view) = relation { Some(view) } else { None };
        if view.is_some_and(|view| view.query.options.contains(&ViewOption::Invoker)) {
            return Self { origin, ..self.clone() };
        }
        // A continuous aggregate sums up all rows.
        let ignores_force = view.is_some_and(|view| view.cagg.is_some());
        match self.access_list(relation.into()) {
            Some(list) => Self { origin, ignores_force, ..Self::of_name(&self.image, &list.owner) },
            // Only a snapshot still has the relation.
            None => self.clone(),
        }
    }

    /// Returns the rights for a query that the server has written.
    pub fn for_server(&self) -> Self {
        Self { origin: TextOrigin::Server, ..self.clone() }
    }

    /// Returns the rights for work that needs all rows of the role's own tables.
    pub fn without_force(&self) -> Self {
        Self { ignores_force: true, ..self.clone() }
    }

    /// Returns the row security of a table if the role must obey it. Like grants, it is the newest one.
    pub fn row_security<'a>(&'a self, table: &'a Table) -> Option<&'a RowSecurity> {
        if self.role.superuser
            || self.origin == TextOrigin::Server
            || self.role.flags.contains(&RoleFlag::BypassRls)
        {
            return None;
        }
        let security = &self.catalog().table(table.id).unwrap_or(table).security;
        let applies = security.is_enabled
            && ((security.is_forced && !self.ignores_force) || !self.owns(Object::Table(table)));
        applies.then_some(security)
    }

    /// Returns true if errors and statistics may show any value of a table.
    pub fn reads_all_rows(&self, table: &Table) -> bool {
        self.allows(Right::Read, Object::Table(table)) && self.row_security(table).is_none()
    }

    /// Returns the name of the role.
    pub fn name(&self) -> &str {
        &self.role.name
    }

    /// Returns the way in which the rights of the role apply.
    pub const fn mode(&self) -> RightsMode {
        RightsMode { origin: self.origin, ignores_force: self.ignores_force }
    }

    /// Returns true if the role may do everything.
    pub fn is_superuser(&self) -> bool {
        self.role.superuser
    }

    /// Returns true if the role may create databases.
    pub(crate) fn creates_databases(&self) -> bool {
        self.role.superuser || self.role.flags.contains(&RoleFlag::CreateDb)
    }

    /// Returns true if the role has the privileges of another one.
    pub fn inherits_from(&self, role: &str) -> bool {
        self.role.superuser || self.inherited_roles().contains(&role)
    }

    /// Returns true if the role can become another one.
    pub fn is_member_of(&self, role: &str) -> bool {
        self.role.superuser || self.catalog().joined_roles(self.name()).contains(&role)
    }

    /// Returns true if the role has the admin option on another one.
    pub fn is_admin_of(&self, group: &str) -> bool {
        let joined = self.catalog().joined_roles(self.name()).into_iter();
        self.role.superuser
            || joined
                .filter_map(|name| self.catalog().role(name)?.membership(group))
                .any(|terms| terms.is_admin)
    }

    /// Refuses to act in the name of a role that this one cannot become.
    pub fn check_member(&self, role: &str) -> Result<(), Error> {
        self.catalog().check_any_role(role)?;
        require(self.is_member_of(role), format_args!("must be member of role \"{role}\""))
    }

    /// Decides on an access. All checks end here.
    pub fn allows(&self, right: Right, object: Object<'_>) -> bool {
        self.role.superuser
            || match right {
                Right::Any => true,
                Right::Define => false,
                Right::Own => self.owns(object),
                Right::Monitor => self.inherits_from(Privilege::Monitor.name()),
                Right::Measure => [Right::Monitor, Right::Read, Right::Own]
                    .into_iter()
                    .any(|enough| self.allows(enough, object)),
                granted => self.has_any(granted.privilege(), object),
            }
    }

    /// Returns true if the role has one of these privileges on an object.
    pub fn has_any(&self, wanted: AclMode, object: Object<'_>) -> bool {
        if self.role.superuser {
            return true;
        }
        let roles = self.inherited_roles();
        let implied =
            Privilege::ALL.into_iter().filter(|predefined| roles.contains(&predefined.name()));
        if implied
            .map(|predefined| object.implied_privileges(predefined))
            .any(|implied| implied.intersects(wanted))
        {
            return true;
        }
        match object {
            Object::Table(_) | Object::Relation(Relation::Table(_) | Relation::View(_))
                if self.origin == TextOrigin::Server =>
            {
                true
            }
            Object::Schema(TEMP_SCHEMA) => {
                wanted.intersects(AclMode::USAGE)
                    || self.allows(Right::Temporary, self.own_database())
            }
            _ => match self.access_list(object) {
                Some(list) => list.privileges_of(&roles).intersects(wanted),
                // The schemas of the system have no lists.
                None => matches!(object, Object::Schema(_)) && wanted.intersects(AclMode::USAGE),
            },
        }
    }

    /// Returns true if the role may grant one of these privileges.
    pub fn may_grant(&self, wanted: AclMode, object: Object<'_>) -> bool {
        self.role.superuser
            || self
                .access_list(object)
                .is_some_and(|list| list.options_of(&self.inherited_roles()).intersects(wanted))
    }

    /// Refuses an access that the role does not have.
    pub fn check(&self, right: Right, object: Object<'_>) -> Result<(), Error> {
        if let Some(relation) = object.relation().filter(|_| self.origin == TextOrigin::Client) {
            self.check(Right::Usage, Object::Schema(relation.schema()))?;
        }
        if self.allows(right, object) { Ok(()) } else { Err(object.refusal(right, self.name())) }
    }

    /// Refuses to call a routine that a client has named.
    pub fn check_execute(&self, routine: &Routine) -> Result<(), Error> {
        self.check(Right::Usage, Object::Schema(&routine.header.schema))?;
        self.check(Right::Execute, Object::Routine(routine))
    }

    /// Refuses a change of a table's rows.
    pub fn check_change(&self, needed: &ChangeRights, table: &Table) -> Result<(), Error> {
        // Programs rely on upserts with `pg_write_all_data` alone.
        let reads_key = needed.names_key
            && !self.role.superuser
            && !self.inherits_from(Privilege::WriteAllData.name());
        needed
            .iter()
            .chain(reads_key.then_some(Right::Read))
            .try_for_each(|right| self.check(right, Object::Table(table)))
    }

    /// Refuses to drop an object unless the role owns it or its schema.
    pub fn check_drop(&self, object: Object<'_>, schema: &str) -> Result<(), Error> {
        if self.allows(Right::Own, Object::Schema(schema)) {
            Ok(())
        } else {
            self.check(Right::Own, object)
        }
    }

    /// Returns true if `information_schema` shows a relation: the role may measure it or has any privilege on it.
    pub fn knows_of(&self, relation: Relation<'_>) -> bool {
        self.allows(Right::Measure, relation.into())
            || self
                .access_list(relation.into())
                .is_some_and(|list| self.has_any(list.kind.all_privileges(), relation.into()))
    }

    fn owns(&self, object: Object<'_>) -> bool {
        match object {
            Object::Owned { owner, .. } => self.inherits_from(owner),
            _ => self.access_list(object).is_some_and(|list| self.inherits_from(&list.owner)),
        }
    }

    fn access_list(&self, object: Object<'_>) -> Option<AccessList<'_>> {
        let catalog = self.catalog();
        catalog.access_list(&match object {
            Object::Schema(DEFAULT_CHUNK_SCHEMA) => return None,
            Object::Schema(name) => AclObject::Schema(catalog.database_id(), name.to_owned()),
            Object::Database(name) => AclObject::Database(catalog.database_named(name)?.id),
            Object::Routine(routine) => AclObject::Routine(routine.id),
            other => AclObject::Relation(other.relation()?.id()),
        })
    }

    fn inherited_roles(&self) -> Vec<&str> {
        self.catalog().inherited_roles(self.name())
    }

    fn own_database(&self) -> Object<'_> {
        Object::Database(self.catalog().database_name())
    }

    /// Returns the catalog that decides.
    pub fn catalog(&self) -> &Catalog {
        &self.image.catalog
    }
}

/// Returns a role that has not expired, without its password. `now_us` is the time in microseconds since the Unix epoch.
pub fn valid_role(catalog: &Catalog, name: &str, now_us: i64) -> Result<Role, Error> {
    let unknown = || Error::of("28000", format_args!("role \"{name}\" does not exist"));
    let role = catalog.role(name).ok_or_else(unknown)?;
    if is_expired(&role, now_us) {
        return Err(Error::of("28000", format_args!("role \"{name}\" has expired"))
            .with_hint("A superuser can change this by ALTER ROLE … VALID UNTIL."));
    }
    Ok(Role { password: None, ..role })
}

/// Refuses a client whose certificate was revoked.
pub fn check_unrevoked(
    catalog: &Catalog,
    certificate: Option<&ClientCertificate>,
) -> Result<(), Error> {
    match certificate.filter(|certificate| catalog.is_client_revoked(certificate)) {
        None => Ok(()),
        Some(ClientCertificate { holder, .. }) => {
            Err(Error::of("28000", format_args!("this certificate of {holder} was revoked"))
                .with_detail("Dropping a role or removing a node also revokes its certificates.")
                .with_hint("Create a new one with \"hypertide cert create\"."))
        }
    }
}

/// Returns true if the role was valid until a time that has passed.
pub fn is_expired(role: &Role, now_us: i64) -> bool {
    role.valid_until_us.is_some_and(|until| until <= now_us)
}

fn denied(message: impl std::fmt::Display) -> Error {
    Error::of(INSUFFICIENT_PRIVILEGE, message)
}

fn require(is_allowed: bool, message: impl std::fmt::Display) -> Result<(), Error> {
    if is_allowed { Ok(()) } else { Err(denied(message)) }
}
