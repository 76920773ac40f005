//! The check of a call by the relation that it concerns.

use hypertide_meta::catalog::{Reject, Relation};
use hypertide_proto::ids::{JobId, TableId};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_sql::parser::regclass;
use hypertide_system_catalog::indexes::find_index;

use super::{
    AdminFunction,
    parameters::{Arguments, ParameterType},
};
use crate::{
    Session,
    admin::move_chunk::find_chunk,
    session::{Frame, resolve_table::relation_named},
};

impl AdminFunction {
    /// Refuses calls that the role may not make. [`Right::Own`] and [`Right::Measure`] can be had on a single relation.
    pub(super) fn check_calls(
        &self,
        session: &Session,
        frame: &Frame,
        calls: &[Arguments],
    ) -> Result<(), Error> {
        let on_all = frame.rights.check(self.right, Object::Function(self.name));
        if on_all.is_ok() || !matches!(self.right, Right::Own | Right::Measure) {
            return on_all;
        }
        let catalog = &frame.snapshot.image.catalog;
        for arguments in calls {
            if arguments.declares("job_id") {
                // The newest catalog has the jobs of the statement's earlier calls.
                let image = session.engine.catalog.image();
                let id = arguments.int("job_id")?.and_then(|id| u64::try_from(id).ok());
                let Some(job) = id.and_then(|id| image.catalog.job(JobId(id))) else {
                    return on_all;
                };
                frame.rights.check_job_owner(job)?;
                continue;
            }
            let Some(id) = self.find_target(frame, arguments)? else { return on_all };
            let id = catalog.cagg_stored_in(id).map_or(id, |cagg| cagg.view.id);
            frame
                .rights
                .check(self.right, catalog.relation(id).ok_or(Reject::UnknownTable(id))?.into())?;
        }
        Ok(())
    }

    /// Returns the relation of the call's first argument of type `regclass`; `None` if there is none.
    fn find_target(&self, frame: &Frame, arguments: &Arguments) -> Result<Option<TableId>, Error> {
        let parameter = self
            .parameters
            .iter()
            .find(|parameter| matches!(parameter.kind, ParameterType::Regclass));
        let Some(parameter) = parameter else { return Ok(None) };
        let Some(text) = arguments.text(parameter.name)? else { return Ok(None) };
        let of_chunk = || find_chunk(frame, &text).map(|chunk| chunk.table);
        if parameter.name == "chunk" {
            return of_chunk().map(Some);
        }
        let (schema, name) = regclass(&text)?;
        let image = &frame.snapshot.image;
        let of_index = || {
            find_index(image, &frame.path, schema.as_deref(), &name)
                .map(|index| index.relation.id())
        };
        let named = relation_named(image, schema.as_deref(), &name, &frame.path).map(Relation::id);
        named.or_else(|error| of_chunk().ok().or_else(of_index).ok_or(error)).map(Some)
    }
}
