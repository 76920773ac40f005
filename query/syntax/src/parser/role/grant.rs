//! Parses GRANT, REVOKE and ALTER DEFAULT PRIVILEGES.

use hypertide_proto::{
    acl::{AclKind, AclMode},
    routine::RoutineKind,
};
use sqlparser::{ast::ObjectName, tokenizer::Token};

use super::{Rest, RoleName, RoleStatement, is_next};
use crate::{
    Error,
    parser::{
        definition::routine::{KIND_WORDS, RoutineName},
        syntax::syntax_error,
        tokens::is_word,
    },
};

const INVALID_GRANT_OPERATION: &str = "0LP01";

/// GRANT or REVOKE of membership in roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantMembership {
    /// The roles that gain or lose members.
    pub groups: Vec<RoleName>,
    /// The members.
    pub members: Vec<RoleName>,
    /// True for GRANT.
    pub is_grant: bool,
    /// True for WITH ADMIN OPTION and ADMIN OPTION FOR.
    pub admin_option: bool,
    /// GRANTED BY.
    pub grantor: Option<RoleName>,
}

/// GRANT or REVOKE of privileges on present or future objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantOnObjects {
    /// Command tag.
    pub tag: &'static str,
    /// The objects.
    pub target: GrantTarget,
    /// The privileges; `None` for ALL.
    pub privileges: Option<AclMode>,
    /// True if the list also has MAINTAIN, which dumps have from PostgreSQL 17 on.
    pub names_maintain: bool,
    /// The roles that get or lose them.
    pub grantees: Vec<RoleName>,
    /// True for GRANT.
    pub is_grant: bool,
    /// True for WITH GRANT OPTION and GRANT OPTION FOR.
    pub grant_option: bool,
    /// GRANTED BY.
    pub grantor: Option<RoleName>,
    /// True to revoke what the grantees have passed on, too.
    pub cascade: bool,
}

/// The objects of a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantTarget {
    /// Tables or sequences.
    Relations(AclKind, Vec<ObjectName>),
    /// All tables or sequences of these schemas.
    AllInSchemas(AclKind, Vec<String>),
    /// Schemas.
    Schemas(Vec<String>),
    /// Databases.
    Databases(Vec<String>),
    /// Objects that are created from now on.
    Future {
        /// Their kind.
        kind: AclKind,
        /// The roles that create them.
        creators: Vec<RoleName>,
        /// Their schemas; empty for all.
        schemas: Vec<String>,
    },
    /// Functions or procedures.
    Routines(Vec<RoutineName>),
    /// All routines of these schemas, or those of one kind.
    RoutinesInSchemas(Option<RoutineKind>, Vec<String>),
    /// Types, which have no access control lists.
    Types,
}

impl GrantMembership {
    pub(super) const fn new(groups: Vec<RoleName>, members: Vec<RoleName>) -> Self {
        Self { groups, members, is_grant: true, admin_option: false, grantor: None }
    }
}

impl GrantTarget {
    /// Refuses privileges that such objects do not have.
    fn check_privileges(&self, privileges: AclMode) -> Result<(), Error> {
        let of_kind = |kind: AclKind| match kind {
            AclKind::Table => ("relation".to_owned(), kind.all_privileges()),
            _ => (kind.keyword().to_ascii_lowercase(), kind.all_privileges()),
        };
        let (noun, valid) = match self {
            // ON TABLE accepts sequences.
            Self::Relations(AclKind::Table, _) => {
                ("relation".to_owned(), AclKind::Table.all_privileges() | AclMode::USAGE)
            }
            Self::Relations(kind, _) | Self::AllInSchemas(kind, _) | Self::Future { kind, .. } => {
                of_kind(*kind)
            }
            Self::Schemas(_) => of_kind(AclKind::Schema),
            Self::Databases(_) => of_kind(AclKind::Database),
            Self::Routines(_) | Self::RoutinesInSchemas(..) => {
                ("function".to_owned(), AclMode::EXECUTE)
            }
            Self::Types => ("type".to_owned(), AclMode::USAGE),
        };
        (privileges - valid).iter().next().map_or(Ok(()), |invalid| {
            Err(Error::of(
                INVALID_GRANT_OPERATION,
                format_args!("invalid privilege type {invalid} for {noun}"),
            ))
        })
    }
}

impl Rest<'_, '_> {
    /// Parses GRANT or REVOKE after the verb.
    pub(super) fn grant(&mut self, is_grant: bool) -> Result<RoleStatement, Error> {
        if self.has_word_ahead("on") {
            return self.grant_on(
                if is_grant { "GRANT" } else { "REVOKE" },
                is_grant,
                Self::present_objects,
            );
        }
        let mut admin_option = !is_grant && self.words(&["admin", "option", "for"]);
        let groups = self.roles()?;
        self.expect(if is_grant { "to" } else { "from" })?;
        let members = self.roles()?;
        admin_option |= is_grant && self.words(&["with", "admin", "option"]);
        let grantor = self.grantor()?;
        if !is_grant {
            // No membership depends on another.
            self.cascade();
        }
        Ok(RoleStatement::Membership(GrantMembership {
            groups,
            members,
            is_grant,
            admin_option,
            grantor,
        }))
    }

    /// Parses the rest of ALTER DEFAULT PRIVILEGES.
    pub(super) fn default_privileges(&mut self) -> Result<RoleStatement, Error> {
        let mut creators = None;
        let mut schemas = Vec::new();
        loop {
            if creators.is_none() && (self.words(&["for", "role"]) || self.words(&["for", "user"]))
            {
                creators = Some(self.roles()?);
            } else if schemas.is_empty() && self.words(&["in", "schema"]) {
                schemas = self.list(Self::name)?;
            } else {
                break;
            }
        }
        let is_grant = self.word("grant");
        if !is_grant {
            self.expect("revoke")?;
        }
        let creators = creators.unwrap_or_else(|| vec![RoleName::CurrentUser]);
        self.grant_on("ALTER DEFAULT PRIVILEGES", is_grant, |rest| {
            rest.future_objects(creators, schemas)
        })
    }

    pub(super) fn has_word_ahead(&self, word: &str) -> bool {
        let rest = (self.parser.index()..).map(|at| &self.parser.token_at(at).token);
        rest.take_while(|token| **token != Token::EOF).any(|token| is_word(token, word))
    }

    fn grant_on(
        &mut self,
        tag: &'static str,
        is_grant: bool,
        objects: impl FnOnce(&mut Self) -> Result<GrantTarget, Error>,
    ) -> Result<RoleStatement, Error> {
        let mut grant_option = !is_grant && self.words(&["grant", "option", "for"]);
        let is_all = self.words(&["all", "privileges"]) || self.word("all");
        let named = if is_all { Vec::new() } else { self.list(Self::privilege)? };
        let names_maintain = named.contains(&None);
        let privileges = (!is_all).then(|| named.into_iter().flatten().collect::<AclMode>());
        if self.parser.consume_token(&Token::LParen) {
            return Err(Error::unsupported(format_args!("{tag} on columns"))
                .with_hint("Create a view with these columns, and grant SELECT on the view."));
        }
        self.expect("on")?;
        let target = objects(self)?;
        privileges.iter().try_for_each(|privileges| target.check_privileges(*privileges))?;
        self.expect(if is_grant { "to" } else { "from" })?;
        let grantees = self.list(|rest| {
            rest.word("group");
            rest.role()
        })?;
        grant_option |= is_grant && self.words(&["with", "grant", "option"]);
        let grantor = self.grantor()?;
        let cascade = !is_grant && self.cascade();
        Ok(RoleStatement::Privileges(Box::new(GrantOnObjects {
            tag,
            target,
            privileges,
            names_maintain,
            grantees,
            is_grant,
            grant_option,
            grantor,
            cascade,
        })))
    }

    fn grantor(&mut self) -> Result<Option<RoleName>, Error> {
        self.words(&["granted", "by"]).then(|| self.role()).transpose()
    }

    /// Parses a privilege; `None` for MAINTAIN.
    fn privilege(&mut self) -> Result<Option<AclMode>, Error> {
        if self.word("maintain") {
            return Ok(None);
        }
        if self.words(&["alter", "system"]) {
            return Ok(Some(AclMode::ALTER_SYSTEM));
        }
        let name = self.name()?;
        AclMode::named(&name).map(Some).ok_or_else(|| {
            Error::of("42601", format_args!("unrecognized privilege type \"{name}\""))
        })
    }

    fn present_objects(&mut self) -> Result<GrantTarget, Error> {
        for (plural, kind) in [("tables", AclKind::Table), ("sequences", AclKind::Sequence)] {
            if self.words(&["all", plural, "in", "schema"]) {
                return Ok(GrantTarget::AllInSchemas(kind, self.list(Self::name)?));
            }
        }
        for (noun, kind) in KIND_WORDS {
            if self.words(&["all", &format!("{noun}s"), "in", "schema"]) {
                return Ok(GrantTarget::RoutinesInSchemas(kind, self.list(Self::name)?));
            } else if self.kind_word(noun) {
                let mut names = vec![RoutineName::parse(self.parser, self.sql, kind)?];
                while self.parser.consume_token(&Token::Comma) {
                    names.push(RoutineName::parse(self.parser, self.sql, kind)?);
                }
                return Ok(GrantTarget::Routines(names));
            }
        }
        for other in [
            "DOMAIN",
            "FOREIGN DATA WRAPPER",
            "FOREIGN SERVER",
            "LANGUAGE",
            "LARGE OBJECT",
            "PARAMETER",
            "TABLESPACE",
        ] {
            if self.has_two_words() && self.words(&other.split(' ').collect::<Vec<_>>()) {
                return Err(Error::unsupported(format_args!("a privilege ON {other}")));
            }
        }
        Ok(if self.kind_word("type") {
            self.skip_names(GrantTarget::Types)
        } else if self.kind_word("schema") {
            GrantTarget::Schemas(self.list(Self::name)?)
        } else if self.kind_word("database") {
            GrantTarget::Databases(self.list(Self::name)?)
        } else {
            let kind = if !self.word("table") && self.kind_word("sequence") {
                AclKind::Sequence
            } else {
                AclKind::Table
            };
            let names = self.parser.parse_comma_separated(|parser| parser.parse_object_name(false));
            GrantTarget::Relations(kind, names.map_err(|error| syntax_error(&error, self.sql))?)
        })
    }

    fn future_objects(
        &mut self,
        creators: Vec<RoleName>,
        schemas: Vec<String>,
    ) -> Result<GrantTarget, Error> {
        let kind = if self.word("functions") || self.word("routines") {
            AclKind::Routine
        } else if self.word("types") {
            return Ok(GrantTarget::Types);
        } else if self.word("tables") {
            AclKind::Table
        } else if self.word("sequences") {
            AclKind::Sequence
        } else {
            self.expect("schemas")?;
            AclKind::Schema
        };
        if kind == AclKind::Schema && !schemas.is_empty() {
            return Err(Error::of(
                INVALID_GRANT_OPERATION,
                "cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS",
            ));
        }
        Ok(GrantTarget::Future { kind, creators, schemas })
    }

    /// Consumes the word for a kind of object, unless it is the name of a table.
    fn kind_word(&mut self, noun: &str) -> bool {
        self.has_two_words() && self.word(noun)
    }

    fn has_two_words(&self) -> bool {
        matches!(self.parser.peek_nth_token_ref(1).token, Token::Word(_)) && !self.ends_objects(1)
    }

    fn ends_objects(&self, at: usize) -> bool {
        is_next(self.parser, at, "to") || is_next(self.parser, at, "from")
    }

    fn skip_names(&mut self, target: GrantTarget) -> GrantTarget {
        while !self.is_at_end() && !self.ends_objects(0) {
            self.parser.advance_token();
        }
        target
    }
}
