//! The functions that a user's aggregate consists of, and the program that calls them.

use hypertide_meta::catalog::Catalog;
use hypertide_proto::routine::{
    AggregateDefinition, RoutineType, RoutineVolatility, SupportFunction,
};
use hypertide_sql::{pg_types::catalog::catalog as built_in, quoting::qualified};

use super::{fields_of, row_relation};

/// The properties of a function that an aggregate calls.
#[derive(Debug)]
pub struct SupportProperties {
    /// Name with its schema.
    pub name: String,
    pub is_strict: bool,
    pub is_volatile: bool,
}

impl SupportProperties {
    pub fn of(catalog: &Catalog, function: SupportFunction) -> Self {
        match function {
            SupportFunction::BuiltIn(oid) => {
                let own = built_in().procedure(oid).expect("built-in functions keep their OIDs");
                Self {
                    name: qualified(own.schema(), own.name),
                    is_strict: own.strict,
                    is_volatile: own.volatility == 'v',
                }
            }
            SupportFunction::Routine(id) => {
                let own = catalog.routine(id).expect("a function in use exists");
                let attributes = &own.definition.attributes;
                Self {
                    name: qualified(&own.header.schema, &own.header.name),
                    is_strict: attributes.is_strict,
                    is_volatile: attributes.volatility == RoutineVolatility::Volatile,
                }
            }
        }
    }
}

/// Returns the PL/pgSQL that computes an aggregate with these inputs. `$1` has the rows of a group, `$2` the state, and each
/// further parameter is the NULL of an argument's type.
pub fn aggregate_body(
    catalog: &Catalog,
    own: &AggregateDefinition,
    inputs: &[RoutineType],
) -> String {
    let transition = SupportProperties::of(catalog, own.transition);
    let [mut variables, mut step, mut arguments, mut extra] = [const { String::new() }; 4];
    let mut next_field = inputs.len() + 1..;
    for (number, input) in (1..).zip(inputs) {
        let RoutineType::Row(id) = input else {
            arguments += &format!(", r.f{number}");
            extra += &format!(", ${}", number + 2);
            continue;
        };
        let relation = row_relation(catalog, *id);
        let name = qualified(relation.schema(), relation.name());
        let fields = next_field.by_ref().take(fields_of(relation).len());
        let fields = Vec::from_iter(fields.map(|at| format!("r.f{at}"))).join(", ");
        variables += &format!("a{number} {name}%ROWTYPE; ");
        step += &format!(
            "IF r.f{number} IS NULL THEN a{number} := NULL; ELSE a{number} := ROW({fields}); END IF; "
        );
        arguments += &format!(", a{number}");
        extra += &format!(", NULL::{name}");
    }
    step += &format!("$2 := {}($2{arguments});", transition.name);
    if transition.is_strict {
        if own.initial_state.is_none() {
            step = format!("IF begun THEN {step} ELSE $2 := r.f1; begun := true; END IF;");
        }
        let values: String = (1..=inputs.len()).map(|number| format!(", r.f{number}")).collect();
        step = format!("IF pg_catalog.num_nulls(0{values}) = 0 THEN {step} END IF;");
    }
    if !own.has_final_extra {
        extra.clear();
    }
    let result = own.finalizer.map_or("$2".to_owned(), |function| {
        format!("{}($2{extra})", SupportProperties::of(catalog, function).name)
    });
    format!(
        "DECLARE {variables}r record; begun boolean; \
         BEGIN FOREACH r IN ARRAY $1 LOOP {step} END LOOP; RETURN {result}; END"
    )
}
