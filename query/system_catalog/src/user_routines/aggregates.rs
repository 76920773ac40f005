//! The functions that a user's aggregate consists of, and the program that calls them.

use hypertide_meta::catalog::Catalog;
use hypertide_proto::routine::{AggregateDefinition, RoutineVolatility, SupportFunction};
use hypertide_sql::{pg_types::catalog::catalog as built_in, quoting::qualified};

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

/// Returns the PL/pgSQL that computes an aggregate with `count` arguments. `$1` has the rows of a group, `$2` the state, and each
/// further parameter is the NULL of an argument's type.
pub fn aggregate_body(catalog: &Catalog, own: &AggregateDefinition, count: usize) -> String {
    let transition = SupportProperties::of(catalog, own.transition);
    let values: String = (1..=count).map(|number| format!(", r.f{number}")).collect();
    let mut step = format!("$2 := {}($2{values});", transition.name);
    if transition.is_strict {
        if own.initial_state.is_none() {
            step = format!("IF begun THEN {step} ELSE $2 := r.f1; begun := true; END IF;");
        }
        step = format!("IF pg_catalog.num_nulls(0{values}) = 0 THEN {step} END IF;");
    }
    let extra = (3..3 + count).filter(|_| own.has_final_extra);
    let extra: String = extra.map(|number| format!(", ${number}")).collect();
    let result = own.finalizer.map_or("$2".to_owned(), |function| {
        format!("{}($2{extra})", SupportProperties::of(catalog, function).name)
    });
    format!(
        "DECLARE r record; begun boolean; \
         BEGIN FOREACH r IN ARRAY $1 LOOP {step} END LOOP; RETURN {result}; END"
    )
}
