//! CREATE DOMAIN, and the changes of a domain's default and constraints.

use hypertide_meta::catalog::{
    Command, Domain, DomainChange, DomainCheck, ObjectChange, Reject, RelationHeader, TEMP_SCHEMA,
    TypeAlteration, TypeChange, TypeKind, UserType, choose_name,
};
use hypertide_proto::{
    ids::TableId,
    schema::{Column, ColumnReference, RowExpression, TableSchema},
};
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        definition::domain::{CreateDomain, DomainAction},
        one_statement, parse_expression,
    },
    pg_types::{catalog::catalog as built_in, pg_type::PgType},
};
use hypertide_system_catalog::{
    pg_catalog::oid::CHECKS_OF_TABLE,
    row_expression,
    user_types::{domains::direct_base, needed_types, with_needed_types},
};
use sqlparser::ast::Expr;

use crate::{
    Session,
    ddl::{
        column_definition::{default_text, define_default},
        new_constraints::{find_row, newest_frame},
        objects::{object_command, propose, skip_existing, skip_missing},
    },
    session::{
        Frame, plan_query,
        plan_query::stored_literals::{domain_check_literals, select_on_value},
    },
    statements::transaction::AtomicStatement,
};

/// The definition of a domain while a statement changes it.
struct DomainDraft<'a> {
    frame: &'a Frame,
    name: &'a str,
    domain: Domain,
}

/// Runs CREATE DOMAIN.
pub(super) async fn create(
    session: &mut Session,
    frame: &Frame,
    header: RelationHeader,
    create: &CreateDomain,
) -> Result<(), Error> {
    let base = find_base(frame, create)?;
    let domain = Domain {
        base_oid: base.oid,
        base_modifier: base.modifier,
        collation: create.collation.clone(),
        default: frame.snapshot.image.catalog.column_domain(base.oid).and_then(|own| own.default),
        is_not_null: false,
        checks: Vec::new(),
        restrictions: 0,
    };
    let mut draft = DomainDraft { frame, name: &header.name, domain };
    for clause in &create.clauses {
        draft.apply(session, clause).await?;
    }
    let domain = draft.domain;
    if let Some(old) = frame.user_types().find(Some(&header.schema), &header.name) {
        let error = Error::from(Reject::TypeExists(header.name));
        if create.if_not_exists && !old.domain().is_some_and(|old| has_same_values(old, &domain)) {
            return Err(error.with_detail("It has another definition."));
        }
        return skip_existing(session, error, create.if_not_exists);
    }
    propose(
        session,
        ObjectChange::Type(TypeChange::Create { header, kind: TypeKind::Domain(domain) }),
    )
    .await
}

/// Changes a domain, unless a stored value violates a new constraint.
pub(super) async fn alter(
    session: &mut Session,
    frame: &Frame,
    own: &UserType,
    action: &DomainAction,
) -> Result<(), Error> {
    let old = definition_of(own)?;
    let mut draft = DomainDraft { frame, name: &own.header.name, domain: old.clone() };
    draft.apply(session, action).await?;
    let new = draft.domain;
    let mut tables = Vec::new();
    if new.restrictions != old.restrictions {
        tables.extend(
            frame
                .snapshot
                .image
                .catalog
                .columns_of_domain(own.id)
                .iter()
                .map(|(table, _)| table.id),
        );
        tables.dedup();
    }
    let statement = AtomicStatement::begin(session, true);
    let result = async {
        session.propose(redefine_command(own, new.clone(), tables)).await?;
        let frame = &newest_frame(session).await?;
        check_acyclic(frame, own.id)?;
        if new.is_not_null && !old.is_not_null {
            check_stored(frame, own, None).await?;
        }
        for text in valid_conditions(&new)
            .into_iter()
            .filter(|text| !valid_conditions(old).contains(text))
            .collect::<Vec<_>>()
        {
            check_stored(frame, own, Some(text)).await?;
        }
        Ok(())
    };
    let result = Box::pin(result).await;
    statement.end(session, result).await
}

/// Returns the command that gives a domain another definition. A new constraint concerns `tables`.
pub(in crate::ddl) fn redefine_command(
    own: &UserType,
    new: Domain,
    tables: Vec<TableId>,
) -> Command {
    let old = own.domain().expect("the new definition is made from it").clone();
    let change = TypeAlteration::Redefine(Box::new(DomainChange { old, new, tables }));
    object_command(ObjectChange::Type(TypeChange::Alter(own.id, change)))
}

/// Refuses a type that is no domain.
pub(super) fn definition_of(own: &UserType) -> Result<&Domain, Error> {
    own.domain().ok_or_else(|| Error::wrong_kind(&own.header.name, "domain"))
}

impl DomainDraft<'_> {
    async fn apply(&mut self, session: &mut Session, action: &DomainAction) -> Result<(), Error> {
        match action {
            DomainAction::SetDefault(None) => self.domain.default = None,
            DomainAction::SetDefault(Some(value)) => {
                self.domain.default = self.define_default(value).await?
            }
            DomainAction::SetNotNull(is_not_null) => {
                self.domain.restrictions += u32::from(*is_not_null && !self.domain.is_not_null);
                self.domain.is_not_null = *is_not_null;
            }
            DomainAction::AddCheck { name, condition, is_unvalidated } => {
                if self.domain.checks.len() as u64 >= CHECKS_OF_TABLE {
                    return Err(Error::of(
                        "54000",
                        format_args!("a domain can have at most {CHECKS_OF_TABLE} checks"),
                    ));
                }
                let name = name.clone().unwrap_or_else(|| {
                    choose_name(self.name, "", "check", |name| self.check_unused(name).is_err())
                });
                self.check_unused(&name)?;
                let condition =
                    self.define_condition(condition).await.map_err(Error::without_position)?;
                self.domain.checks.push(DomainCheck {
                    name,
                    condition,
                    is_unvalidated: *is_unvalidated,
                    comment: None,
                });
                self.domain.restrictions += 1;
            }
            DomainAction::DropCheck { name, if_exists } => match self.find_check(name) {
                Ok(_) => self.domain.checks.retain(|check| check.name != *name),
                Err(error) => skip_missing(session, error, *if_exists)?,
            },
            DomainAction::RenameCheck(from, to) => {
                self.find_check(from)?;
                self.check_unused(to)?;
                self.find_check(from)?.name.clone_from(to);
            }
            DomainAction::ValidateCheck(name) => self.find_check(name)?.is_unvalidated = false,
            DomainAction::CommentOnCheck(name, text) => {
                self.find_check(name)?.comment.clone_from(text)
            }
        }
        Ok(())
    }

    /// Returns the stored text of a default.
    async fn define_default(&self, value: &Expr) -> Result<Option<String>, Error> {
        let text = default_text(self.frame, value)?;
        let catalog = &self.frame.snapshot.image.catalog;
        if catalog.sequences().any(|own| {
            text.contains(&own.next_value_call())
                && (own.header.schema == TEMP_SCHEMA || catalog.is_identity_sequence(own))
        }) {
            return Err(Error::unsupported(
                "a temporary or identity sequence in the default of a domain",
            ));
        }
        let base = self.base_type().to_column().expect("the creation has checked the type");
        let mut column = Column { default: Some(text), ..Column::new(self.name, base) };
        define_default(self.frame, &mut column).await?;
        Ok(column.default.filter(|text| text != "NULL"))
    }

    /// Returns the stored text of a check, and refuses one that cannot be evaluated.
    async fn define_condition(&self, condition: &Expr) -> Result<String, Error> {
        let mut text = row_expression::to_stored("", &TableSchema::default(), condition)?.text;
        let literals =
            domain_check_literals(self.frame, self.base_type(), parse_expression(&text)?).await?;
        row_expression::replace_literals(&mut text, &literals)?;
        self.frame.user_types().qualify_expression(&mut text)?;
        let query = one_statement(&select_on_value(self.frame, self.base_type(), &text))?;
        plan_query::plan_query(self.frame, &query, &[]).await?;
        Ok(text)
    }

    fn base_type(&self) -> PgType {
        self.frame.user_types().base_type(direct_base(&self.domain))
    }

    fn find_check(&mut self, name: &str) -> Result<&mut DomainCheck, Error> {
        let domain = self.name;
        let found = self.domain.checks.iter_mut().find(|check| check.name == name);
        found.ok_or_else(|| {
            Error::of(
                "42704",
                format_args!("constraint \"{name}\" of domain \"{domain}\" does not exist"),
            )
        })
    }

    fn check_unused(&self, name: &str) -> Result<(), Error> {
        match self.domain.checks.iter().any(|check| check.name == name) {
            true => Err(Error::of(
                "42710",
                format_args!("constraint \"{name}\" for domain \"{}\" already exists", self.name),
            )),
            false => Ok(()),
        }
    }
}

/// Returns the type below a new domain. Columns must be able to have it.
fn find_base(frame: &Frame, create: &CreateDomain) -> Result<PgType, Error> {
    let types = frame.user_types();
    let entry = types.named_type(&create.base).ok().and_then(|base| {
        let base = types.base_type(base);
        built_in().type_entry(built_in().element_of(base).unwrap_or(base).oid)
    });
    if let Some(entry) = entry.filter(|entry| entry.kind == 'p') {
        return Err(Error::of(
            "42804",
            format_args!("\"{}\" is not a valid base type for a domain", entry.title),
        ));
    }
    types.column_type(&create.base).map_err(|mut error| {
        error.message = error.message.replace("a column of", "a domain over");
        error
    })?;
    let base = types.named_type(&create.base)?;
    if create.collation.is_some() && entry.is_some_and(|entry| entry.category != 'S') {
        return Err(Error::of(
            "42804",
            format_args!("collations are not supported by type {}", types.shown_name(base)),
        ));
    }
    Ok(base)
}

/// Returns the conditions that all stored values satisfy.
fn valid_conditions(domain: &Domain) -> Vec<&str> {
    domain
        .checks
        .iter()
        .filter(|check| !check.is_unvalidated)
        .map(|check| check.condition.as_str())
        .collect()
}

fn has_same_values(one: &Domain, other: &Domain) -> bool {
    direct_base(one) == direct_base(other)
        && one.is_not_null == other.is_not_null
        && valid_conditions(one) == valid_conditions(other)
}

/// Refuses a domain whose texts cast to the domain itself. No statement could create it again.
fn check_acyclic(frame: &Frame, id: TableId) -> Result<(), Error> {
    let catalog = &frame.snapshot.image.catalog;
    let own = catalog.user_type(id).expect("the transaction has changed it");
    match with_needed_types(catalog, needed_types(catalog, own)).contains(&own) {
        true => Err(Error::of("42P17", format_args!("{own} cannot depend on itself"))),
        false => Ok(()),
    }
}

/// Refuses a condition that a stored value violates; without a condition, a NULL.
async fn check_stored(frame: &Frame, own: &UserType, condition: Option<&str>) -> Result<(), Error> {
    let catalog = &frame.snapshot.image.catalog;
    for (table, column) in catalog.columns_of_domain(own.id) {
        let place = format!("column \"{}\" of table \"{}\"", column.name, table.name);
        let above =
            catalog.domain_chain(column.declared_oid()).take_while(|(other, _)| other.id != own.id);
        let is_in_array = above
            .map(|(_, domain)| direct_base(domain))
            .chain([PgType::declared_for(column)])
            .any(|declared| built_in().element_of(declared).is_some());
        if is_in_array || !catalog.is_visible(table.id) {
            let reason =
                if is_in_array { "has arrays of it" } else { "belongs to another session" };
            return Err(Error::of(
                "0A000",
                format_args!("cannot alter {own} because {place} {reason}"),
            ));
        }
        let stored = RowExpression {
            text: condition.unwrap_or("VALUE IS NOT NULL").to_owned(),
            columns: vec![ColumnReference { name: "value".to_owned(), ..column.reference() }],
        };
        let violated = format!("NOT ({})", row_expression::current_text(&table.columns, &stored));
        // The owner of a domain needs no right to the tables that use it.
        if find_row(&frame.for_server(), table, "1", &violated).await?.is_some() {
            let error = match condition {
                Some(_) => Error::of(
                    "23514",
                    format_args!("{place} contains values that violate the new constraint"),
                ),
                None => Error::of("23502", format_args!("{place} contains null values")),
            };
            return Err(error.on_column(table, &column.name));
        }
    }
    Ok(())
}
