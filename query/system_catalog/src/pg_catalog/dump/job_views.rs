//! The views that carry users' jobs through a dump.
//!
//! A job has no relation on which pg_dump could find a trigger. So pg_dump sees one more view in each schema with the routine of
//! a job. The trigger of that view adds the jobs, and drops the view.

use std::collections::BTreeMap;

use hypertide_meta::{
    Image,
    catalog::{Catalog, Routine},
};
use hypertide_sql::quoting::qualified;

use super::restore_steps::as_settings;
use crate::{
    job_ddl::user_job_statements,
    pg_catalog::{oid, roles, tables::ClassRow},
    typed_row::signed,
};

/// First OID of the views and their triggers.
const FIRST_OID: i64 = 470_000_000;
/// Start of their names, which a number follows.
const NAME_PREFIX: &str = "hypertide_jobs_";

/// The view of one schema. The routine of one of its jobs gives it an owner and an OID.
#[derive(Clone, Copy)]
pub struct JobView<'a>(&'a Routine);

impl<'a> JobView<'a> {
    /// The query of each view.
    pub(crate) const QUERY: &'static str = "SELECT 1 AS one;";

    pub(super) fn all(catalog: &'a Catalog) -> impl Iterator<Item = Self> {
        let routines = catalog.jobs().filter_map(|job| catalog.routine(job.call.as_ref()?.routine));
        let by_schema: BTreeMap<_, _> = routines.map(|own| (&own.header.schema, own)).collect();
        by_schema.into_values().map(Self)
    }

    pub(crate) fn find(catalog: &'a Catalog, oid: i64) -> Option<Self> {
        Self::all(catalog).find(|view| view.oid() == oid)
    }

    /// Returns true for a name that such a view may have.
    pub fn is_name(name: &str) -> bool {
        name.strip_prefix(NAME_PREFIX).is_some_and(|number| number.parse::<u64>().is_ok())
    }

    /// Returns the OID of the view, which is also that of its trigger.
    pub(super) fn oid(self) -> i64 {
        FIRST_OID + signed(self.0.id.0)
    }

    pub(super) fn schema(self) -> &'a str {
        &self.0.header.schema
    }

    /// Returns the statements that stand in the place of CREATE TRIGGER.
    pub(super) fn trigger_definition(self, catalog: &Catalog) -> String {
        let jobs = as_settings(&user_job_statements(catalog, Some(self.schema())));
        format!("{jobs};\nDROP VIEW IF EXISTS {}", qualified(self.schema(), &self.name(catalog)))
    }

    pub(super) fn class_row(self, image: &Image) -> ClassRow {
        ClassRow {
            oid: self.oid(),
            relname: self.name(&image.catalog),
            reltype: 0,
            relnamespace: oid::of_schema(self.schema()),
            relowner: roles::of_owner(image, &self.0.header.owner),
            relacl: None,
            relam: 0,
            relfilenode: 0,
            relhasindex: false,
            relpersistence: 'p',
            reloptions: None,
            relkind: 'v',
            relpages: 0,
            reltuples: -1.0,
            relisshared: false,
            relhasrules: false,
            relreplident: 'n',
            relnatts: 0,
            relchecks: 0,
            relrowsecurity: false,
            relforcerowsecurity: false,
            relhastriggers: true,
            relispopulated: true,
        }
    }

    fn name(self, catalog: &Catalog) -> String {
        let mut names = (1..u64::MAX).map(|number| format!("{NAME_PREFIX}{number}"));
        let free = names.find(|name| catalog.relation_named(self.schema(), name).is_none());
        free.expect("there are more names than relations")
    }
}
