//! Foreign keys on columns whose values ALTER TABLE converts. They are dropped before, and added and checked again afterwards.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{
    Catalog, Command, ForeignKey, IndexChange, ObjectChange, Table, TableChange, TableLink,
};
use hypertide_runtime::Error;

use super::{alter, definition::pair_columns, drop_command, find_table};
use crate::{
    Session,
    ddl::new_constraints::newest_frame,
    session::{Frame, foreign_keys::check_all_rows},
};

/// The dropped keys. Their other tables may have other owners.
#[derive(Debug)]
pub(crate) struct SuspendedLinks<'a> {
    /// The catalog that has them.
    catalog: &'a Catalog,
    links: Vec<TableLink<'a>>,
}

impl<'a> SuspendedLinks<'a> {
    /// Drops the foreign keys from and to the columns with these names in chunk stores.
    pub(crate) async fn suspend(
        session: &mut Session,
        frame: &'a Frame,
        table: &'a Table,
        columns: &BTreeSet<&str>,
    ) -> Result<Self, Error> {
        let catalog = &frame.snapshot.image.catalog;
        let mut links = catalog.foreign_keys_into(&[table.id]);
        links.extend(catalog.foreign_keys_of(table));
        let is_converted = |of: &Table, stored: &str| of.id == table.id && columns.contains(stored);
        links.retain(|link| {
            let mut pairs = link.key.columns.iter();
            pairs.any(|pair| {
                is_converted(link.child, &pair.child) || is_converted(link.parent, &pair.parent)
            })
        });
        for link in &links {
            // The check of all rows takes the place of the deferred one, but only for a validated key.
            let is_pending = session.block.writer().is_some_and(|writer| {
                writer.references.deferred.keys().any(|(key, _)| *key == link.id())
            });
            if is_pending && !link.key.is_validated {
                let message = format_args!(
                    "cannot alter table \"{}\" because {link} has pending checks",
                    table.name
                );
                return Err(Error::of("55006", message)
                    .with_hint("Run SET CONSTRAINTS ALL IMMEDIATE first."));
            }
            session.propose_implied(drop_command(link)).await?;
        }
        Ok(Self { catalog, links })
    }

    /// Adds the keys for the present types of their columns, and checks the rows.
    pub(crate) async fn restore(self, session: &mut Session) -> Result<(), Error> {
        for old in self.links {
            let frame = newest_frame(session).await?;
            let child = find_table(&frame, old.child.id)?;
            let link =
                TableLink { child, key: old.key, parent: find_table(&frame, old.parent.id)? };
            let pairs = link.child_columns().into_iter().zip(link.parent_columns());
            let pairs = pairs.map(|(own, referenced)| pair_columns(&old.key.name, own, referenced));
            let key = ForeignKey { columns: pairs.collect::<Result<_, _>>()?, ..old.key.clone() };
            session.propose_implied(alter(key.parent, TableChange::AddReferrer(child.id))).await?;
            session
                .propose_implied(alter(child.id, TableChange::AddForeignKey(Box::new(key))))
                .await?;
            if let Some(text) = self.catalog.constraint_comment(child.id, &old.key.name) {
                let change = IndexChange::SetConstraintComment {
                    name: old.key.name.clone(),
                    text: Some(text.to_owned()),
                };
                session
                    .propose_implied(Command::ChangeObject(Box::new(ObjectChange::Index(
                        child.id, change,
                    ))))
                    .await?;
            }
            if old.key.is_validated {
                let frame = newest_frame(session).await?;
                let links =
                    frame.snapshot.image.catalog.foreign_keys_of(find_table(&frame, child.id)?);
                check_all_rows(&frame, links.last().expect("the block has added a key")).await?;
            }
        }
        Ok(())
    }
}
