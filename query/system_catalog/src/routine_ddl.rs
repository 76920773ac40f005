//! Generates the statements that create functions and procedures again, for `pg_get_functiondef` and for backups.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_meta::catalog::{AclObject, Catalog, Routine, Table};
use hypertide_proto::{
    ids::TableId,
    routine::{
        AggregateDefinition, ParallelSafety, ParameterMode, RoutineAttributes, RoutineDefinition,
        RoutineKind, RoutineParameter, RoutineType, RoutineVolatility,
    },
};
use hypertide_sql::{
    functions::{quote_identifier, quote_literal},
    pg_types::pg_type::PgType,
    quoting::quoted,
};

use super::{
    relation_ddl::privileges::{owner_and_grants, set_clause},
    user_routines::{
        aggregates::SupportProperties, named_routines, row_relation, row_types,
        standard_body::current_definition,
    },
    user_types::{needed_types, sql_name, type_statements, types_of_table},
    view_query::full_name,
};

/// Writes the parts of a definition.
pub(super) struct RoutineWriter<'a> {
    pub(super) definition: &'a RoutineDefinition,
    pub(super) type_name: &'a dyn Fn(RoutineType) -> String,
}

impl RoutineWriter<'_> {
    /// Returns the list in parentheses.
    pub(super) fn write_parameters(&self, with_defaults: bool) -> String {
        let listed =
            self.definition.parameters.iter().filter(|own| own.mode != ParameterMode::Table);
        listed.map(|own| self.write_parameter(own, with_defaults)).collect::<Vec<_>>().join(", ")
    }

    /// Returns the text after RETURNS; `None` for a procedure.
    pub(super) fn write_result(&self) -> Option<String> {
        let RoutineDefinition { kind, parameters, result, returns_set, .. } = self.definition;
        let columns = parameters.iter().filter(|own| own.mode == ParameterMode::Table);
        let columns: Vec<_> = columns.map(|own| self.write_parameter(own, false)).collect();
        (*kind != RoutineKind::Procedure).then(|| match returns_set {
            _ if !columns.is_empty() => format!("TABLE({})", columns.join(", ")),
            true => format!("SETOF {}", (self.type_name)(*result)),
            false => (self.type_name)(*result),
        })
    }

    /// Returns all that follows the name in CREATE.
    pub(super) fn write_definition(&self) -> String {
        let RoutineDefinition { kind, language, body, has_standard_body, attributes, .. } =
            self.definition;
        let mut lines = vec![format!("({})", self.write_parameters(true))];
        lines.extend(self.write_result().map(|result| format!(" RETURNS {result}")));
        lines.push(format!(" LANGUAGE {}", language.name()));
        lines.extend(Some(attribute_words(attributes)).filter(|words| !words.is_empty()));
        lines.extend(
            attributes.settings.iter().map(|(name, value)| format!(" {}", set_clause(name, value))),
        );
        let mut quote = format!("${}", kind.noun());
        while body.contains(&quote) {
            quote.push('x');
        }
        lines.push(if *has_standard_body {
            body.clone()
        } else {
            format!("AS {quote}${body}{quote}$")
        });
        lines.join("\n")
    }

    /// Like [`Self::write_definition`], for an aggregate.
    fn write_aggregate(&self, catalog: &Catalog, own: &AggregateDefinition) -> String {
        let name = |function| SupportProperties::of(catalog, function).name;
        let parallel = match self.definition.attributes.parallel {
            ParallelSafety::Safe => "safe",
            ParallelSafety::Restricted => "restricted",
            ParallelSafety::Unsafe => "unsafe",
        };
        let options = [
            ("SFUNC", Some(name(own.transition))),
            ("STYPE", Some((self.type_name)(own.state))),
            ("SSPACE", Some(own.state_bytes.to_string())),
            ("INITCOND", own.initial_state.as_deref().map(quote_literal)),
            ("FINALFUNC", own.finalizer.map(name)),
            ("FINALFUNC_EXTRA", Some(own.has_final_extra.to_string())),
            ("COMBINEFUNC", own.combiner.map(name)),
            ("PARALLEL", Some(parallel.to_owned())),
        ];
        let options =
            options.into_iter().filter_map(|(name, value)| Some(format!("{name} = {}", value?)));
        format!("({}) ({})", self.write_parameters(false), options.collect::<Vec<_>>().join(", "))
    }

    fn write_parameter(&self, parameter: &RoutineParameter, with_default: bool) -> String {
        let RoutineParameter { name, mode, declared, default } = parameter;
        let mode = match mode {
            ParameterMode::In if self.definition.kind == RoutineKind::Procedure => "IN ",
            ParameterMode::In | ParameterMode::Table => "",
            ParameterMode::Out => "OUT ",
            ParameterMode::InOut => "INOUT ",
            ParameterMode::Variadic => "VARIADIC ",
        };
        let name =
            if name.is_empty() { String::new() } else { format!("{} ", quote_identifier(name)) };
        let default: String =
            default.iter().filter(|_| with_default).flat_map(|text| [" DEFAULT ", text]).collect();
        format!("{mode}{name}{}{default}", (self.type_name)(*declared))
    }
}

fn attribute_words(attributes: &RoutineAttributes) -> String {
    let flags = [
        (attributes.volatility == RoutineVolatility::Immutable, " IMMUTABLE"),
        (attributes.volatility == RoutineVolatility::Stable, " STABLE"),
        (attributes.parallel == ParallelSafety::Safe, " PARALLEL SAFE"),
        (attributes.parallel == ParallelSafety::Restricted, " PARALLEL RESTRICTED"),
        (attributes.is_strict, " STRICT"),
        (attributes.is_security_definer, " SECURITY DEFINER"),
        (attributes.is_leakproof, " LEAKPROOF"),
    ];
    let mut words: String =
        flags.into_iter().filter_map(|(is_set, word)| is_set.then_some(word)).collect();
    words.extend(attributes.cost.iter().flat_map(|cost| [" COST ", cost]));
    words.extend(attributes.rows.iter().flat_map(|rows| [" ROWS ", rows]));
    words
}

/// Returns the name and the input types of a routine in a form that is valid in every search path.
pub fn full_signature(catalog: &Catalog, routine: &Routine) -> String {
    // With modes, a list cannot match the outputs of another routine.
    let types: Vec<_> = routine
        .definition
        .input_types()
        .map(|own| format!("IN {}", full_type(catalog, own)))
        .collect();
    format!("{}({})", full_name(&routine.header.schema, &routine.header.name), types.join(", "))
}

fn full_type(catalog: &Catalog, declared: RoutineType) -> String {
    match declared {
        RoutineType::Oid(oid) => sql_name(catalog, PgType::of(oid)),
        RoutineType::Row(id) => {
            let relation = row_relation(catalog, id);
            full_name(relation.schema(), relation.name())
        }
    }
}

/// Returns the statements that create a routine, unless an equal one exists. They need only the types of its signature.
pub(super) fn routine_statements(catalog: &Catalog, routine: &Routine) -> Vec<String> {
    let Routine { header, comment, .. } = routine;
    let definition = &current_definition(catalog, routine);
    let writer = RoutineWriter { definition, type_name: &|own| full_type(catalog, own) };
    let rest = match &definition.aggregate {
        Some(own) => writer.write_aggregate(catalog, own),
        None => writer.write_definition(),
    };
    let kind = definition.kind.noun().to_ascii_uppercase();
    let mut statements = vec![
        format!("CREATE SCHEMA IF NOT EXISTS {}", quoted(&header.schema)),
        format!("CREATE {kind} IF NOT EXISTS {}{rest}", full_name(&header.schema, &header.name)),
    ];
    let signature = full_signature(catalog, routine);
    // It must not lend the rights of the restoring superuser, even if the backup has only one table.
    if definition.attributes.is_security_definer {
        statements.extend(owner_and_grants(catalog, &AclObject::Routine(routine.id), &signature));
    }
    statements.extend(
        comment
            .iter()
            .map(|text| format!("COMMENT ON {kind} {signature} IS {}", quote_literal(text))),
    );
    statements
}

/// Returns the statements for the types and routines that a table may use: those that run before CREATE TABLE, and those that need
/// all tables.
pub(super) fn needed_by_table(catalog: &Catalog, table: &Table) -> (Vec<String>, Vec<String>) {
    let mut order = CreationOrder::new(catalog);
    types_of_table(catalog, table).for_each(|own| order.add_object(own.id));
    order.add_called(table.id);
    table.triggers.iter().for_each(|trigger| order.add_object(trigger.rule.function));
    catalog.integer_clock(table.id).into_iter().for_each(|(_, clock)| order.add_object(clock.id));
    order.add_mentioned();
    let late =
        order.waiting.values().filter(|own| row_types(own).all(|id| catalog.table(id).is_some()));
    (order.statements, late.flat_map(|own| routine_statements(catalog, own)).collect())
}

/// Returns the routines and types that the texts of a relation may use through their calls.
pub fn reachable_objects(catalog: &Catalog, relation: TableId) -> BTreeSet<TableId> {
    let mut order = CreationOrder::new(catalog);
    order.add_called(relation);
    order.add_mentioned();
    order.seen
}

/// Orders the statements for types and routines: a domain may call a routine, whose signature may have another domain.
pub(super) struct CreationOrder<'a> {
    catalog: &'a Catalog,
    seen: BTreeSet<TableId>,
    pub(super) statements: Vec<String>,
    /// The routines that need row types.
    pub(super) waiting: BTreeMap<TableId, &'a Routine>,
}

impl<'a> CreationOrder<'a> {
    pub(super) const fn new(catalog: &'a Catalog) -> Self {
        Self { catalog, seen: BTreeSet::new(), statements: Vec::new(), waiting: BTreeMap::new() }
    }

    /// Adds a type or a routine after all that it needs.
    pub(super) fn add_object(&mut self, id: TableId) {
        if !self.seen.insert(id) {
            return;
        }
        if let Some(routine) = self.catalog.routine(id) {
            routine
                .user_types()
                .chain(routine.definition.support_routines())
                .for_each(|used| self.add_object(used));
            match row_types(routine).next() {
                Some(_) => self.waiting.extend([(id, routine)]),
                None => self.statements.extend(routine_statements(self.catalog, routine)),
            }
        } else if let Some(own) = self.catalog.user_type(id) {
            needed_types(self.catalog, own)
                .into_iter()
                .for_each(|needed| self.add_object(needed.id));
            self.add_called(id);
            self.statements.extend(type_statements(self.catalog, own));
        }
    }

    fn add_called(&mut self, id: TableId) {
        for text in self.catalog.stored_texts(id) {
            named_routines(self.catalog, &text.content.text)
                .into_iter()
                .for_each(|own| self.add_object(own.id));
        }
    }

    /// Adds the types and routines whose names are words in the texts of the routines so far, on which nothing else is recorded.
    fn add_mentioned(&mut self) {
        let catalog = self.catalog;
        let mut read = BTreeSet::new();
        while let Some(id) = self.seen.difference(&read).next().copied() {
            read.insert(id);
            let Some(routine) = catalog.routine(id) else { continue };
            self.add_called(id);
            let body = routine.definition.body.to_lowercase();
            let words: BTreeSet<_> = words_of(&body).collect();
            let types = catalog.user_types().map(|own| (own.id, &own.header));
            for (other, header) in types.chain(catalog.routines().map(|own| (own.id, &own.header)))
            {
                if words_of(&header.name.to_lowercase()).all(|word| words.contains(word)) {
                    self.add_object(other);
                }
            }
        }
    }
}

fn words_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_')
}
