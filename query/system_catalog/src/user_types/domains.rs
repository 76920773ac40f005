//! The base types and constraints of domains, and the statements that create them again.

use hypertide_meta::catalog::{Catalog, Domain, DomainCheck, UserType};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::schema::DomainRules,
    functions::{io::domain_check::ConstraintNames, quote_literal},
    parser::parse_expression,
    pg_types::{catalog::catalog as built_in, pg_type::PgType},
    quoting::{qualified, quoted},
};

use super::{UserTypes, sql_name};
use crate::relation_ddl::{create_sequence, set_position};

impl UserTypes<'_> {
    /// Returns the type of the values of a declared type, which differs for a domain and for arrays of one.
    pub fn base_type(self, declared: PgType) -> PgType {
        base_type(&self.image.catalog, declared)
    }

    /// Returns the constraints of a domain, also for arrays of it; `None` for other types.
    pub fn domain_rules(self, declared: PgType) -> Result<Option<DomainRules>, Error> {
        let Some(own) = self.of_oid(declared).filter(|own| own.domain().is_some()) else {
            return Ok(None);
        };
        self.check_dimensions(declared)?;
        let mut base = PgType::of(own.oid(false));
        let title = self.shown_name(base);
        let mut is_not_null = false;
        let mut rules = Vec::new();
        for (layer, domain) in self.image.catalog.domain_chain(base.oid) {
            // The further ones concern the elements of an array.
            if layer.oid(false) != base.oid {
                break;
            }
            let mut checks: Vec<_> = domain
                .checks
                .iter()
                .map(|check| (Some(check.name.clone()), check.condition.as_str()))
                .collect();
            checks.sort();
            rules.splice(..0, checks);
            is_not_null |= domain.is_not_null;
            base = direct_base(domain);
        }
        rules.splice(..0, is_not_null.then_some((None, "VALUE IS NOT NULL")));
        let conditions =
            rules.iter().map(|(_, text)| parse_expression(text)).collect::<Result<_, _>>()?;
        let names = ConstraintNames {
            schema: own.header.schema.clone(),
            domain: own.header.name.clone(),
            title,
            constraints: rules.into_iter().map(|(name, _)| name).collect(),
        };
        Ok(Some(DomainRules { base, conditions, names }))
    }

    /// Returns true for a composite type with a domain among its attributes, and for arrays of it. Only casts check such values,
    /// so no column has them.
    pub(super) fn has_domain_attributes(self, pg_type: PgType) -> bool {
        self.of_oid(pg_type)
            .is_some_and(|own| own.attributes().iter().any(|one| one.domain.is_some()))
    }

    /// Returns conditions that cast the attributes of such a type to their domains; `None` for other types.
    pub fn attribute_rules(self, pg_type: PgType) -> Result<Option<DomainRules>, Error> {
        let Some(own) = self.of_oid(pg_type).filter(|_| self.has_domain_attributes(pg_type)) else {
            return Ok(None);
        };
        let casts = own.attributes().iter().filter_map(|one| {
            let domain = sql_name(&self.image.catalog, PgType::of(one.domain?));
            Some(format!("(VALUE).{}::{domain}", quoted(&one.name)))
        });
        let conditions = casts.map(|cast| {
            parse_expression(&format!("CASE WHEN pg_catalog.num_nulls(VALUE) = 0 THEN pg_catalog.num_nulls({cast}) >= 0 END"))
        });
        let conditions: Vec<_> = conditions.collect::<Result<_, _>>()?;
        let base = PgType::of(own.oid(false));
        let names = ConstraintNames {
            schema: own.header.schema.clone(),
            domain: own.header.name.clone(),
            title: self.shown_name(base),
            constraints: vec![None; conditions.len()],
        };
        Ok(Some(DomainRules { base, conditions, names }))
    }

    /// Refuses an array of a domain over an array.
    pub(super) fn check_dimensions(self, declared: PgType) -> Result<(), Error> {
        let element = built_in().element_of(declared).filter(|own| own.enum_id().is_some());
        match element.and_then(|element| built_in().element_of(self.base_type(element))) {
            Some(_) => Err(Error::unsupported("an array of several dimensions")),
            None => Ok(()),
        }
    }
}

/// See [`UserTypes::base_type`].
pub fn base_type(catalog: &Catalog, declared: PgType) -> PgType {
    catalog.domain_chain(declared.oid).fold(declared, |outer, (_, domain)| {
        let base = direct_base(domain);
        built_in().element_of(outer).and_then(|_| built_in().array_of(base)).unwrap_or(base)
    })
}

/// Returns the type that CREATE DOMAIN has named.
pub const fn direct_base(domain: &Domain) -> PgType {
    PgType { oid: domain.base_oid, modifier: domain.base_modifier }
}

/// Returns a check in SQL syntax, without its name.
fn check_clause(check: &DomainCheck) -> String {
    format!("CHECK ({}){}", check.condition, if check.is_unvalidated { " NOT VALID" } else { "" })
}

/// Returns the statements that create a domain and the sequences of its default, unless they exist.
pub(super) fn create_statements(catalog: &Catalog, own: &UserType, domain: &Domain) -> Vec<String> {
    let name = qualified(&own.header.schema, &own.header.name);
    let mut create =
        format!("CREATE DOMAIN IF NOT EXISTS {name} AS {}", sql_name(catalog, direct_base(domain)));
    create.extend(domain.collation.iter().map(|name| format!(" COLLATE {}", quoted(name))));
    // Without a default, it would take that of its base type.
    let default = domain.default.as_deref().unwrap_or("NULL");
    create += &format!(" DEFAULT {default}{}", if domain.is_not_null { " NOT NULL" } else { "" });
    create.extend(domain.checks.iter().filter(|check| !check.is_unvalidated).map(named_clause));
    let called =
        catalog.sequences().filter(|sequence| default.contains(&sequence.next_value_call()));
    called
        .flat_map(|sequence| [create_sequence(sequence), set_position(catalog, sequence)])
        .chain([create])
        .collect()
}

/// Returns the statements that complete all domains after the rows are loaded.
pub(crate) fn late_statements(catalog: &Catalog) -> Vec<String> {
    let mut statements = Vec::new();
    for (own, domain) in catalog.domains() {
        let name = qualified(&own.header.schema, &own.header.name);
        for check in &domain.checks {
            let constraint = quoted(&check.name);
            if check.is_unvalidated {
                statements
                    .push(format!("ALTER DOMAIN {name} DROP CONSTRAINT IF EXISTS {constraint}"));
                statements.push(format!("ALTER DOMAIN {name} ADD{}", named_clause(check)));
            }
            statements.extend(check.comment.iter().map(|text| {
                format!(
                    "COMMENT ON CONSTRAINT {constraint} ON DOMAIN {name} IS {}",
                    quote_literal(text)
                )
            }));
        }
    }
    statements
}

fn named_clause(check: &DomainCheck) -> String {
    format!(" CONSTRAINT {} {}", quoted(&check.name), check_clause(check))
}
