//! ALTER COLUMN TYPE: the conversion of values, and the parts of a table's definition that depend on the type.

use hypertide_meta::catalog::{AnyView, Command, DimensionChange, Relation, Table, TableChange};
use hypertide_proto::schema::{Column, ColumnType};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::statement::RowRule,
    functions::quote_identifier,
    parser::{definition::SequenceClauses, fold},
    pg_types::{
        catalog::{CastContext, cast_method, catalog},
        pg_type::PgType,
    },
    quoting::qualified,
};
use hypertide_system_catalog::{user_types::sql_name, view_query};
use sqlparser::ast::{AlterColumnOperation, AlterTableOperation, DataType, Expr, Ident, Value};

use super::{
    identity,
    passes::{propose_changes, table_in},
};
use crate::{
    Session,
    admin::hypertables::chunk_interval::{default_width, time_type},
    ddl::{
        column_definition::{check_identity_type, define_default},
        constraints::check_key_types,
        new_constraints::newest_frame,
        objects::{computed_index, create_index::bind_expressions},
        table_options::storage_hints,
    },
    dml::row_rules,
    session::{Frame, plan_query, resolve_table::default_of},
};

const DATATYPE_MISMATCH: &str = "42804";

/// One ALTER COLUMN TYPE.
#[derive(Debug)]
pub(super) struct NewType {
    /// The column with its new type.
    pub(super) column: Column,
    old_type: ColumnType,
    written_type: DataType,
    /// `None` if it is missing or changes no value.
    using: Option<Expr>,
}

impl NewType {
    /// Reads the changes of types among the operations.
    pub(super) fn read_all(
        frame: &Frame,
        table: &Table,
        operations: &[&AlterTableOperation],
    ) -> Result<Vec<Self>, Error> {
        let mut all: Vec<Self> = Vec::new();
        for operation in operations {
            let AlterTableOperation::AlterColumn { column_name, op } = operation else { continue };
            let AlterColumnOperation::SetDataType { data_type, using, .. } = op else { continue };
            let name = fold(column_name);
            let old =
                table.columns.column(&name).ok_or_else(|| Error::no_column(&name, &table.name))?;
            if all.iter().any(|earlier| earlier.column.name == name) {
                return Err(Error::of(
                    "0A000",
                    format_args!("cannot alter type of column \"{name}\" twice"),
                ));
            }
            if using.is_some() && old.generation_expression().is_some() {
                return Err(Error::of(
                    "42611",
                    "cannot specify USING when altering type of generated column",
                ));
            }
            let Column { column_type, domain, .. } =
                frame.user_types().declare_column(&name, data_type)?;
            all.push(Self {
                column: Column { column_type, domain, ..old.clone() },
                old_type: old.column_type,
                written_type: data_type.clone(),
                using: using.clone(),
            });
        }
        for new in all.iter_mut().filter(|new| new.old_type.widens_to(new.column.column_type)) {
            if new.using.as_ref().is_some_and(|using| new.keeps_values(frame, using)) {
                new.using = None;
            }
        }
        Ok(all)
    }

    /// Returns true if the rows have to be written again.
    pub(super) fn converts(&self) -> bool {
        self.using.is_some() || !self.old_type.widens_to(self.column.column_type)
    }

    /// Returns the expression of the new values.
    pub(super) fn value(&self) -> Expr {
        self.using.clone().unwrap_or_else(|| column_reference(&self.column))
    }

    /// Refuses the change if a view or a generated column reads the column.
    pub(super) async fn check_dependents(&self, frame: &Frame, table: &Table) -> Result<(), Error> {
        let name = &self.column.name;
        let stored = self.column.stored_name();
        if let Some(view) = find_reading_view(frame, table, stored).await? {
            return Err(Error::of("0A000", "cannot alter type of a column used by a view or rule")
                .with_detail(format_args!(
                    "rule _RETURN on {} depends on column \"{name}\"",
                    view.relation
                )));
        }
        if let Some(trigger) = table.triggers_using(stored).next() {
            let message = "cannot alter type of a column used in a trigger definition";
            return Err(Error::of("0A000", message).with_detail(format_args!(
                "{} depends on column \"{name}\"",
                trigger.title(table)
            )));
        }
        let reads = |other: &&Column| {
            other.generation_expression().is_some_and(|value| value.reads(stored))
        };
        if let Some(Column { name: reader, .. }) = table.columns.columns.iter().find(reads) {
            return Err(Error::of(
                "0A000",
                "cannot alter type of a column used by a generated column",
            )
            .with_detail(format_args!(
                "Column \"{name}\" is used by generated column \"{reader}\"."
            )));
        }
        if self.column.is_identity() {
            check_identity_type(&self.column)?;
        }
        self.warn_of_new_order(frame, table);
        Ok(())
    }

    /// Warns of checks such as `level >= 'info'`, whose literals get a type with another order. PostgreSQL refuses the change.
    fn warn_of_new_order(&self, frame: &Frame, table: &Table) {
        let [old, new] = [self.old_type, self.column.column_type].map(|own| {
            let own = PgType::of_column(own);
            (own.enum_id(), catalog().type_entry(own.oid).map(|entry| entry.category))
        });
        for check in &table.columns.checks {
            let text = check.condition.text.replace("<>", "").to_ascii_lowercase();
            let compares =
                text.contains('\'') && (text.contains(['<', '>']) || text.contains("between"));
            if old != new && compares && check.condition.reads(self.column.stored_name()) {
                frame.warn(format!(
                    "check constraint \"{}\" now compares column \"{}\" in the order of its new type",
                    check.name, self.column.name
                ));
            }
        }
    }

    /// Refuses an expression that does not compute one value of the new type from one row.
    pub(super) async fn check_conversion(&self, frame: &Frame, table: &Table) -> Result<(), Error> {
        if let Some(using) = &self.using {
            // A check has the same limits.
            let rule = RowRule::Check(Expr::IsNull(Box::new(using.clone())));
            plan_query::bind_row_rules(frame, table, vec![rule]).await.map_err(|mut error| {
                error.message = error.message.replace("check constraint", "transform expression");
                error
            })?;
        }
        let source = qualified(&table.schema, &table.name);
        match plan_query::plan_assigned(
            &frame.without_forced_policies(),
            vec![(&self.column, self.value())],
            &source,
        )
        .await
        {
            Err(error) if error.state.0 == DATATYPE_MISMATCH => Err(match self.using {
                Some(_) => self
                    .lacks_cast(frame, "result of USING clause for column")
                    .with_hint("You might need to add an explicit cast."),
                None => self.lacks_cast(frame, "column").with_hint(format_args!(
                    "You might need to specify \"USING {}::{}\".",
                    quote_identifier(&self.column.name),
                    self.type_name(frame)
                )),
            }),
            planned => planned.map(drop),
        }
    }

    /// Changes the definition of a table, and refuses it if its expressions do not fit the new types.
    pub(super) async fn apply_all(
        session: &mut Session,
        frame: &Frame,
        table: &Table,
        types: &[Self],
    ) -> Result<(), Error> {
        for new in types {
            new.apply(session, frame, table).await?;
        }
        if !types.iter().any(Self::converts) {
            return Ok(());
        }
        let after = newest_frame(session).await?;
        let changed = table_in(&after, table.id)?;
        let by_stored_names = changed
            .columns
            .columns
            .iter()
            .map(|column| Column::new(column.stored_name(), column.column_type));
        check_key_types(&changed.columns.keys, &by_stored_names.collect::<Vec<_>>())?;
        row_rules::define(&after, &mut changed.clone()).await?;
        for (_, index) in after.snapshot.image.catalog.index_definitions(table.id) {
            if index.unique {
                computed_index::define_expressions(&after, changed, &mut index.clone()).await?;
            }
            // The catalog also keeps indexes whose functions do not exist.
            if bind_expressions(frame, Relation::Table(table), index).await.is_ok() {
                bind_expressions(&after, Relation::Table(changed), index)
                    .await
                    .map_err(Error::without_position)?;
            }
        }
        adapt_time_unit(session, frame, table, changed).await
    }

    async fn apply(
        &self,
        session: &mut Session,
        frame: &Frame,
        table: &Table,
    ) -> Result<(), Error> {
        let Column { ref name, column_type, .. } = self.column;
        let views = frame
            .snapshot
            .image
            .catalog
            .views_reading_column(table.id, self.column.stored_name())
            .map(|view| view.id)
            .collect();
        let mut changes = vec![TableChange::SetType { column: name.clone(), column_type, views }];
        if table.columns.column(name).is_some_and(|old| old.domain != self.column.domain) {
            changes.push(TableChange::SetDomain(name.clone(), self.column.domain.clone()));
        }
        if self.column.is_identity() {
            let clauses = SequenceClauses {
                data_type: Some(self.written_type.clone()),
                ..SequenceClauses::default()
            };
            identity::alter_sequence(session, frame, table, &self.column, &clauses).await?;
        } else if let Some(default) =
            default_of(&self.column)?.filter(|_| self.converts() && self.column.default.is_some())
        {
            let default = self.convert_default(frame, &default).await?;
            changes.push(TableChange::SetDefault { column: name.clone(), default });
        }
        propose_changes(session, table.id, changes).await?;
        storage_hints::update(session, table.id, |hints| {
            if let Some(column) = hints.columns.get_mut(self.column.stored_name()) {
                column.storage = None;
                column.compression = None;
                column.collation = None;
            }
        })
        .await
    }

    /// Returns the text of the default for the new type. As in PostgreSQL, USING does not apply to it.
    async fn convert_default(
        &self,
        frame: &Frame,
        default: &Expr,
    ) -> Result<Option<String>, Error> {
        let mut column = self.column.clone();
        let [old, new] =
            [self.old_type, column.column_type].map(|of| PgType::of(PgType::of_column(of).oid));
        // A quoted literal has got the old type.
        if matches!(default, Expr::Value(literal) if !matches!(literal.value, Value::Number(..) | Value::Boolean(_) | Value::Null))
            && old != new
            && (old.enum_id().is_none()
                || cast_method(PgType::TEXT, new, CastContext::Assignment).is_none())
        {
            column.default =
                Some(format!("{default}::{}", sql_name(&frame.snapshot.image.catalog, old)));
        }
        match define_default(frame, &mut column).await {
            Err(error) if error.state.0 == DATATYPE_MISMATCH => {
                Err(self.lacks_cast(frame, "default for column"))
            }
            defined => defined.map(|()| column.default),
        }
    }

    /// Returns true if an expression is the column itself, or its cast to the new type.
    fn keeps_values(&self, frame: &Frame, using: &Expr) -> bool {
        match using {
            Expr::Identifier(name) => fold(name) == self.column.name,
            Expr::Nested(inner) => self.keeps_values(frame, inner),
            Expr::Cast { expr, data_type, .. } => {
                frame.user_types().declare_column("", data_type).is_ok_and(|to| {
                    to.column_type == self.column.column_type && to.domain == self.column.domain
                }) && self.keeps_values(frame, expr)
            }
            _ => false,
        }
    }

    fn lacks_cast(&self, frame: &Frame, subject: &str) -> Error {
        let name = &self.column.name;
        let new = self.type_name(frame);
        Error::of(
            DATATYPE_MISMATCH,
            format_args!("{subject} \"{name}\" cannot be cast automatically to type {new}"),
        )
    }

    fn type_name(&self, frame: &Frame) -> String {
        frame.user_types().shown_name(PgType::declared_for(&self.column))
    }
}

pub(super) fn column_reference(column: &Column) -> Expr {
    Expr::Identifier(Ident::with_quote('"', &column.name))
}

/// Returns a view that reads a column. The catalog only knows which ones mention its name.
async fn find_reading_view<'a>(
    frame: &'a Frame,
    table: &Table,
    stored: &str,
) -> Result<Option<AnyView<'a>>, Error> {
    let catalog = &frame.snapshot.image.catalog;
    for view in catalog.views_reading_column(table.id, stored).collect::<Vec<_>>() {
        let Some(query) = view_query::with_ambiguous_column(catalog, view, table.id, stored)?
        else {
            return Ok(Some(view));
        };
        match plan_query::bind_defining_query(&frame.for_server(), &query, Vec::new()).await {
            // Another fault of the text may hide the ambiguity.
            Err(error) if error.state.0.starts_with("42") => return Ok(Some(view)),
            bound => bound?,
        };
    }
    Ok(None)
}

/// Gives a hypertable the default chunk interval if its time column was an integer, whose unit only the application knows.
async fn adapt_time_unit(
    session: &mut Session,
    frame: &Frame,
    before: &Table,
    after: &Table,
) -> Result<(), Error> {
    if before.hypertable().is_none() || time_type(before).integer() == time_type(after).integer() {
        return Ok(());
    }
    if time_type(after).integer() {
        return Err(Error::unsupported("changing the time column of a hypertable to an integer")
            .with_hint("Copy the rows into a new hypertable whose chunk interval has the unit of that integer."));
    }
    if frame.snapshot.image.catalog.policies_of(after.id).next().is_some() {
        return Err(Error::of(
            "55000",
            "cannot change the unit of the time column of a hypertable with policies",
        )
        .with_hint("Remove the policies, and add them again afterwards."));
    }
    if before.now_function().is_some() {
        let change = DimensionChange::SetNowFunction(None);
        session.propose(Command::ChangeDimension { table: after.id, change }).await?;
    }
    let change = DimensionChange::SetInterval(default_width(session, time_type(after))?);
    session.propose(Command::ChangeDimension { table: after.id, change }).await?;
    session.notice(
        "NOTICE",
        "00000",
        format_args!("hypertable \"{}\" now has the default chunk interval", after.name),
    );
    Ok(())
}
