//! Casts to domains.
//!
//! No expression has the type of a domain: a cast converts to the base type and checks the constraints. The binder only
//! remembers the *declared type* of such casts and of columns, for `pg_typeof` and for new tables and views.

use std::cell::RefCell;

use datafusion::common::ScalarValue;
use sqlparser::ast::Expr;

use crate::{
    Error,
    binder::{
        Binder, Origin, is_volatile_call,
        operand::{BindError, Bound, Operand},
        query_level::{Clause, QueryLevel},
        schema::DomainRules,
        scope::{Reach, ScopeColumn, ScopeTable, Visible},
        statement::{TemporalLiteral, row_rules::refuse_outer_values},
        tree::{Cast, ColumnId, ProcedureRef, Scalar, ScalarKind, SubqueryKind},
    },
    functions::io::domain_check::{DOMAIN_CHECK, DOMAIN_EACH, DOMAIN_LABEL, DOMAIN_VALUE},
    pg_types::{
        catalog::{CastContext, Procedure, catalog},
        pg_type::PgType,
    },
};

/// Greatest number of operations in a value that is computed again for each `VALUE`. Only such casts can run on data nodes.
const COPIED_PARTS_MAX: usize = 24;

impl Binder<'_> {
    /// Binds the condition of a new check over a base type, and returns its literals of dates, times and enums.
    pub fn domain_check_literals(
        mut self,
        base: PgType,
        condition: &Expr,
    ) -> Result<Vec<TemporalLiteral>, Error> {
        self.temporal_literals = Some(RefCell::default());
        self.bind_on_value(condition, &call(&DOMAIN_VALUE, Vec::new(), base))
            .map_err(|error| error.into_error(""))?;
        Ok(self.temporal_literals.map(RefCell::into_inner).unwrap_or_default())
    }

    /// Returns the type of the values of a declared type.
    pub(in crate::binder) fn base_type(&self, declared: PgType) -> PgType {
        if declared.enum_id().is_some() { self.schema.base_type(declared) } else { declared }
    }

    /// Returns the type that an expression has in PostgreSQL.
    pub(in crate::binder) fn declared_type(&self, value: &Scalar) -> PgType {
        self.domain_of(value).unwrap_or(value.pg_type)
    }

    /// Returns the domain of an expression, or the array type of the domain of its elements.
    pub(in crate::binder) fn domain_of(&self, value: &Scalar) -> Option<PgType> {
        match &value.kind {
            ScalarKind::Column(id) => self.facts(*id).domain,
            ScalarKind::Call(procedure, arguments) if procedure.oid == DOMAIN_LABEL.oid => {
                let ScalarKind::Constant(ScalarValue::UInt32(oid)) = arguments.last()?.kind else {
                    return None;
                };
                oid.map(PgType::of)
            }
            ScalarKind::Coalesce(values)
            | ScalarKind::Greatest(values)
            | ScalarKind::Least(values) => self.shared_domain(values.iter()),
            ScalarKind::Case(branches, Some(last))
            | ScalarKind::Switch { branches, otherwise: Some(last), .. } => {
                self.shared_domain(branches.iter().map(|(_, result)| result).chain([&**last]))
            }
            ScalarKind::Array(elements) => catalog().array_of(self.shared_domain(elements.iter())?),
            ScalarKind::Element(array, _) => catalog().element_of(self.domain_of(array)?),
            ScalarKind::Subquery(subquery) => {
                let SubqueryKind::Value(id) = subquery.kind else { return None };
                self.facts(id).domain
            }
            _ => None,
        }
    }

    fn shared_domain<'s>(&self, mut values: impl Iterator<Item = &'s Scalar>) -> Option<PgType> {
        let first = self.domain_of(values.next()?)?;
        values.all(|other| self.domain_of(other) == Some(first)).then_some(first)
    }

    /// Casts a value of a domain to its base type.
    pub(in crate::binder) fn without_domain(&self, operand: Operand) -> Operand {
        let is_column = matches!(operand.scalar.kind, ScalarKind::Column(_));
        if self.domain_of(&operand.scalar).is_none()
            && !(is_column && self.may_lack_domain(&operand.scalar))
        {
            return operand;
        }
        let pg_type = operand.pg_type();
        Operand::new(
            ScalarKind::Cast(Box::new(operand.scalar), Cast::Relabel),
            pg_type,
            operand.start,
        )
    }

    /// Converts a value to a domain with these rules, or to an array of it.
    pub(super) fn convert_to_domain(
        &mut self,
        operand: Operand,
        target: PgType,
        rules: &DomainRules,
        context: CastContext,
    ) -> Bound<Option<Operand>> {
        // As in PostgreSQL, also the NULL of an outer join passes.
        if self.domain_of(&operand.scalar) == Some(target) {
            return Ok(Some(operand));
        }
        let is_array = catalog().element_of(target).is_some();
        let base = if is_array { self.base_type(target) } else { rules.base };
        let Some(Operand { scalar: value, start, .. }) = self.convert(operand, base, context)?
        else {
            return Ok(None);
        };
        let pg_type = value.pg_type;
        let checked = if rules.conditions.is_empty() {
            value
        } else if is_array || !can_be_copied(&value) {
            let each = call(&DOMAIN_VALUE, Vec::new(), if is_array { rules.base } else { pg_type });
            call(&DOMAIN_EACH, vec![value, self.check_value(each, rules)?], pg_type)
        } else {
            self.check_value(value, rules)?
        };
        Ok(Some(Operand { scalar: with_domain(checked, target), start, field_starts: None }))
    }

    /// Checks the domains among the attributes of a value that was converted to a composite type, or to an array of one.
    pub(super) fn check_attributes(&mut self, value: Operand, target: PgType) -> Bound<Operand> {
        // A column of the type was checked where it was computed.
        if !target.holds_composites() || matches!(value.scalar.kind, ScalarKind::Column(_)) {
            return Ok(value);
        }
        let Some(rules) = self.schema.attribute_rules(target)? else { return Ok(value) };
        let check = self.check_value(call(&DOMAIN_VALUE, Vec::new(), rules.base), &rules)?;
        Ok(Operand::new(
            call(&DOMAIN_EACH, vec![value.scalar, check], target).kind,
            target,
            value.start,
        ))
    }

    fn check_value(&mut self, value: Scalar, rules: &DomainRules) -> Bound<Scalar> {
        let names = serde_json::to_string(&rules.names).expect("it is plain data");
        let names = Scalar { kind: ScalarKind::Constant(names.into()), pg_type: PgType::TEXT };
        let was_stored = std::mem::replace(&mut self.is_in_stored_text, true);
        let conditions: Bound<Vec<_>> =
            rules.conditions.iter().map(|one| self.bind_on_value(one, &value)).collect();
        self.is_in_stored_text = was_stored;
        let pg_type = value.pg_type;
        Ok(call(&DOMAIN_CHECK, [value, names].into_iter().chain(conditions?).collect(), pg_type))
    }

    /// Binds a condition that sees nothing but `VALUE`.
    fn bind_on_value(&mut self, condition: &Expr, value: &Scalar) -> Bound<Scalar> {
        let hidden = std::mem::replace(&mut self.hidden_levels, self.levels.len());
        let uses = self.uses.len();
        self.levels.push(QueryLevel { clause: Clause::Check, ..QueryLevel::default() });
        let id = self.add_column(Origin::Input, None);
        let columns = vec![ScopeColumn { name: "value".to_owned(), id, pg_type: value.pg_type }];
        let scope = &mut self.level_mut().scope;
        let table = scope.add(ScopeTable {
            name: String::new(),
            definition: None,
            has_alias: false,
            columns,
            marker: None,
            is_value: false,
            field_names: Vec::new(),
        });
        scope.visible.push(Visible {
            table,
            by_name: false,
            by_column: true,
            reach: Reach::Everywhere,
        });
        let bound = self.bind_boolean(condition, "CHECK");
        self.levels.pop();
        self.uses.truncate(uses);
        self.hidden_levels = hidden;
        // The places belong to the text of the check.
        let mut bound = bound.map_err(BindError::without_place)?;
        refuse_outer_values(&bound, "check constraint")?;
        replace_column(&mut bound, id, value);
        Ok(bound)
    }
}

/// Declares that a value, which is checked already, belongs to a domain.
pub(in crate::binder) fn with_domain(value: Scalar, domain: PgType) -> Scalar {
    let oid = Scalar { kind: ScalarKind::Constant(domain.oid.into()), pg_type: PgType::OID };
    let pg_type = value.pg_type;
    call(&DOMAIN_LABEL, vec![value, oid], pg_type)
}

const fn call(procedure: &'static Procedure, arguments: Vec<Scalar>, pg_type: PgType) -> Scalar {
    Scalar { kind: ScalarKind::Call(ProcedureRef(procedure), arguments), pg_type }
}

fn can_be_copied(value: &Scalar) -> bool {
    let mut parts = 0;
    !value.any(&mut |part| {
        parts += 1;
        parts > COPIED_PARTS_MAX
            || is_volatile_call(part)
            || matches!(part.kind, ScalarKind::Subquery(_) | ScalarKind::External(..))
    })
}

fn replace_column(scalar: &mut Scalar, id: ColumnId, value: &Scalar) {
    match scalar.kind == ScalarKind::Column(id) {
        true => scalar.kind = value.kind.clone(),
        false => scalar.each_operand_mut(&mut |operand| replace_column(operand, id, value)),
    }
}
