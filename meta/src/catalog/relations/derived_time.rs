//! Hypertables whose time is a generated column, as a time partitioning function makes it.
//!
//! Writes rely on each key to contain the time. A key with all inputs of the time therefore gets it as a last column, which does not
//! change its rule.

use hypertide_proto::{
    schema::{Column, Generated},
    version::ClusterVersion,
};

use crate::catalog::Table;

impl Table {
    /// Returns the time column, if the columns with these stored names determine it and lack it.
    fn time_derived_from(&self, stored: &[String]) -> Option<&Column> {
        let time = self.columns.column(&self.hypertable()?.dimensions.first()?.column)?;
        let Some(Generated::Stored(value)) = &time.generated else { return None };
        let is_determined = value.columns.iter().all(|own| stored.contains(&own.stored));
        (is_determined && stored.iter().all(|own| own != time.stored_name())).then_some(time)
    }

    /// Returns the columns of a key without a last one that is the time, and follows from the others.
    #[must_use]
    pub fn without_derived_time<'a>(&self, stored: &'a [String]) -> &'a [String] {
        let Some((last, rest)) = stored.split_last() else { return stored };
        match self.time_derived_from(rest) {
            Some(time) if time.stored_name() == last => rest,
            _ => stored,
        }
    }

    pub(super) fn add_derived_time_to_keys(&mut self, version: ClusterVersion) {
        let mut keys = std::mem::take(&mut self.columns.keys);
        for key in
            keys.iter_mut().filter(|own| own.is_total() && version >= ClusterVersion::APPLICATIONS)
        {
            let time = self.time_derived_from(&key.columns);
            key.columns.extend(time.map(|own| own.stored_name().to_owned()));
        }
        self.columns.keys = keys;
    }
}
