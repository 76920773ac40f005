//! The row types of tables and views in `pg_type`, and their arrays.

use std::collections::HashSet;

use hypertide_meta::{Image, catalog::Relation};
use hypertide_proto::{ids::TableId, routine::RoutineType, schema::NAME_BYTES_MAX};
use hypertide_sql::pg_types::{
    catalog::catalog,
    pg_type::PgType,
    type_names::{innermost_type, written_name},
};
use sqlparser::ast::DataType;

use super::{
    database::{TypeRow, type_row},
    oid::{self, SessionCatalog},
    roles,
};
use crate::user_routines::{ROW_TYPES, type_oid};

/// Distance from the OID of a row type's arrays to its own, which leaves room for the types of users between them.
const ARRAY_DISTANCE: u32 = 120_000_000;

/// The row type of a relation, or the type of its arrays.
#[derive(Clone, Copy)]
pub(crate) struct RowType<'a> {
    pub(super) relation: Relation<'a>,
    is_array: bool,
}

impl<'a> RowType<'a> {
    /// Returns `None` for a sequence.
    pub(crate) fn of(relation: Relation<'a>) -> Option<Self> {
        (!matches!(relation, Relation::Sequence(_))).then_some(Self { relation, is_array: false })
    }

    pub(super) fn with_oid(image: &'a Image, oid: u32) -> Option<Self> {
        [(oid, false), (oid.checked_add(ARRAY_DISTANCE)?, true)].into_iter().find_map(
            |(own, is_array)| {
                let id = TableId(own.checked_sub(ROW_TYPES)?.into());
                Some(Self { is_array, ..Self::of(oid::relation(image, oid::of_relation(id))?)? })
            },
        )
    }

    /// Finds a type by its name in the search path.
    pub(super) fn named(session: &'a SessionCatalog, written: &DataType) -> Option<Self> {
        let element = innermost_type(written);
        let find = |schema: Option<&str>, name: &str| {
            let schema = schema.or_else(|| session.path.schema_of(session, name))?;
            Self::of(session.catalog.relation_named(schema, name)?)
        };
        let parts = written_name(written);
        let (name, schemas) = parts.split_last()?;
        let schema = schemas.last().map(String::as_str);
        match find(schema, name) {
            Some(own) => Some(Self { is_array: element != written, ..own }),
            None => find(schema, name.strip_prefix('_')?).map(Self::array),
        }
    }

    pub(crate) const fn array(self) -> Self {
        Self { is_array: true, ..self }
    }

    pub(crate) fn oid(self) -> i64 {
        let own = type_oid(RoutineType::Row(self.relation.id()));
        (if self.is_array { own - ARRAY_DISTANCE } else { own }).into()
    }

    /// Returns its name for a session.
    pub(super) fn shown_name(self, session: &SessionCatalog) -> String {
        let name = session.user_routines().type_name(RoutineType::Row(self.relation.id()));
        if self.is_array { name + "[]" } else { name }
    }

    /// Returns the rows of `pg_type` for all row types and their arrays.
    pub(super) fn all_rows(image: &'a Image) -> Vec<TypeRow> {
        let all = || image.catalog.relations().filter_map(Self::of);
        let mut taken: HashSet<_> =
            all().map(|own| (own.relation.schema(), own.relation.name().to_owned())).collect();
        let rows = all().flat_map(|own| {
            let mut name = own.relation.name().to_owned();
            for _ in 0..NAME_BYTES_MAX {
                name.insert(0, '_');
                name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
                if taken.insert((own.relation.schema(), name.clone())) {
                    break;
                }
            }
            own.type_rows(image, name)
        });
        rows.collect()
    }

    fn type_rows(self, image: &Image, array_name: String) -> [TypeRow; 2] {
        let Self { relation, .. } = self;
        let record = catalog().type_entry(PgType::RECORD.oid).expect("it is built in");
        let records = catalog().type_entry(record.array).expect("it is built in");
        let owned = |row: TypeRow| TypeRow {
            typnamespace: oid::of_schema(relation.schema()),
            typowner: roles::of_owner(image, relation.owner()),
            ..row
        };
        let own = TypeRow {
            oid: self.oid(),
            typname: relation.name().to_owned(),
            typtype: 'c',
            typcategory: 'C',
            typrelid: oid::of_relation(relation.id()),
            typarray: self.array().oid(),
            ..type_row(record)
        };
        let array = TypeRow {
            oid: self.array().oid(),
            typname: array_name,
            typtype: 'b',
            typcategory: 'A',
            typelem: self.oid(),
            ..type_row(records)
        };
        [own, array].map(owned)
    }
}
