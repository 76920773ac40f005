//! SET CONSTRAINTS.

use std::collections::BTreeMap;

use futures::TryStreamExt as _;
use hypertide_meta::{
    Image,
    catalog::{CheckTiming, ForeignKeyId, TableLink},
};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_sql::parser::table_name;
use hypertide_write::{
    references::{ChangedSide, KeyValues},
    writer::Writer,
};
use sqlparser::ast::ObjectName;

use super::key_check::KeyCheck;
use crate::Session;

/// The choices of a transaction block; true stands for DEFERRED.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConstraintModes {
    all: Option<bool>,
    named: BTreeMap<ForeignKeyId, bool>,
}

impl ConstraintModes {
    pub(super) fn is_deferred(&self, link: TableLink<'_>) -> bool {
        let chosen = self.named.get(&link.id()).copied().or(self.all);
        match link.key.timing {
            CheckTiming::NotDeferrable => false,
            CheckTiming::InitiallyImmediate => chosen == Some(true),
            CheckTiming::InitiallyDeferred => chosen != Some(false),
        }
    }
}

impl Session {
    /// Runs SET CONSTRAINTS; without names, for all.
    pub(crate) async fn set_constraints(
        &mut self,
        names: &[ObjectName],
        is_deferred: bool,
    ) -> Result<(), Error> {
        let mut modes = ConstraintModes { all: Some(is_deferred), named: BTreeMap::new() };
        if !names.is_empty() {
            modes.clone_from(&self.block.constraint_modes);
            let image = self.engine.catalog.barrier(self.commit_deadline()).await?;
            for name in names {
                let found = self.find_deferrable(&image, name, is_deferred)?;
                modes.named.extend(found.into_iter().map(|id| (id, is_deferred)));
            }
        }
        if self.block.status() == TransactionStatus::Idle {
            self.notice(
                "WARNING",
                "25P01",
                "SET CONSTRAINTS can only be used in transaction blocks",
            );
            return Ok(());
        }
        self.block.constraint_modes = modes;
        if is_deferred
            || self.block.writer().is_none_or(|writer| writer.references.deferred.is_empty())
        {
            return Ok(());
        }
        let mut writer = self.take_writer()?;
        self.check_due_keys(&mut writer).await?;
        self.end_write(writer, 0, None).await.map(drop)
    }

    /// Checks the keys that are no longer deferred. They stay noted for the commit, since a rollback to a savepoint may undo
    /// the rows that satisfy them now.
    async fn check_due_keys(&mut self, writer: &mut Writer) -> Result<(), Error> {
        let image = writer.context().catalog.image();
        let noted: Vec<_> = writer.references.deferred.keys().copied().collect();
        for (id, side) in noted {
            let link = image.catalog.foreign_key(id);
            let Some(link) = link.filter(|link| !self.block.constraint_modes.is_deferred(*link))
            else {
                continue;
            };
            let log = writer.references.deferred.get(&(id, side)).expect("checks remove no keys");
            let mut portions = log.joined();
            while let Some(rows) = portions.try_next().await? {
                let keys = KeyValues { key: link.key, rows };
                if side == ChangedSide::Child {
                    self.hold_referenced(&keys).await?;
                }
                let image = writer.context().catalog.image();
                if image.catalog.foreign_key(id).is_none() {
                    break;
                }
                KeyCheck { id, side, may_be_unused: true }.run(self, writer, &image, &keys).await?;
            }
        }
        Ok(())
    }

    /// Finds the foreign keys of a name in the first schema that has such a constraint.
    fn find_deferrable(
        &mut self,
        image: &Image,
        written: &ObjectName,
        is_deferred: bool,
    ) -> Result<Vec<ForeignKeyId>, Error> {
        let (schema, name) = table_name(written)?;
        let mut tables: Vec<_> = image
            .catalog
            .tables()
            .filter(|table| table.constraint_names().any(|known| known == name))
            .collect();
        let path = self.search_path();
        let schemas =
            schema.as_deref().map_or_else(|| path.existing(image, false), |schema| vec![schema]);
        let schema =
            schemas.iter().find(|schema| tables.iter().any(|table| table.schema == **schema));
        let schema = schema.ok_or_else(|| {
            Error::of("42704", format_args!("constraint \"{name}\" does not exist"))
        })?;
        tables.retain(|table| table.schema == *schema);
        let mut found = Vec::new();
        for table in tables {
            match image.catalog.foreign_keys_of(table).find(|link| link.key.name == name) {
                Some(link) if link.key.timing != CheckTiming::NotDeferrable => {
                    found.push(link.id())
                }
                _ if !is_deferred => {}
                None if table.columns.keys.iter().any(|key| key.name == name) => {
                    self.notice(
                        "WARNING",
                        "0A000",
                        format_args!("each statement checks the unique key \"{name}\", not COMMIT"),
                    );
                }
                _ => {
                    return Err(Error::of(
                        "42809",
                        format_args!("constraint \"{name}\" is not deferrable"),
                    ));
                }
            }
        }
        Ok(found)
    }
}
