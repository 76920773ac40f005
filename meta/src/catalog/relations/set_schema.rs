//! SET SCHEMA: moves a relation with its indexes and sequences. Views follow, since they know their sources by id.

use hypertide_proto::ids::TableId;

use super::{Relation, RelationHeader, Sequence, View};
use crate::catalog::{Catalog, Reject, TEMP_SCHEMA, Table, apply::Step};

impl Catalog {
    pub(crate) fn set_schema(
        &mut self,
        id: TableId,
        schema: &str,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let before = self.clone();
        let named = before.existing_relation(id)?;
        self.check_movable(named, schema)?;
        if named.schema() == schema {
            return Ok(());
        }
        let ids = self.with_owned_sequences(&[id]);
        let moved: Vec<_> = ids.into_iter().filter_map(|id| before.relation(id)).collect();
        let keys = before.table(id).into_iter().flat_map(|table| &table.columns.keys);
        let mut names: Vec<_> = moved.iter().map(|relation| relation.name().to_owned()).collect();
        names.extend(keys.map(|key| key.name.clone()));
        names.extend(self.index_definitions(id).map(|(_, index)| index.name.clone()));
        if let Some(name) = names.into_iter().find(|name| self.is_name_taken(schema, name)) {
            return Err(Reject::TableExists(name));
        }
        for relation in moved {
            let schema = schema.to_owned();
            match relation {
                Relation::Table(_) => {
                    self.put_table(Table { schema, ..before.altered_table(id, &[])? }, step);
                }
                Relation::View(view) => {
                    let header = RelationHeader { schema, ..view.header.clone() };
                    self.put_view(View { header, ..view.clone() }, step);
                }
                Relation::Sequence(sequence) => {
                    self.move_sequence_name(sequence.id, &schema, relation.name(), step)?;
                }
            }
        }
        self.keep_schema(named.schema(), step);
        Ok(())
    }

    fn check_movable(&self, relation: Relation<'_>, schema: &str) -> Result<(), Reject> {
        let refused = if schema == TEMP_SCHEMA || self.is_temporary(relation.id()) {
            "cannot move objects into or out of temporary schemas"
        } else if matches!(relation, Relation::Sequence(Sequence { owned_by: Some(_), .. })) {
            "cannot move an owned sequence into another schema"
        } else if self.cagg_stored_in(relation.id()).is_some() {
            "cannot move the store of a continuous aggregate into another schema"
        } else {
            return self.existing_schema(schema).map(drop);
        };
        Err(Reject::NotSupported(refused.to_owned()))
    }
}
