//! Names of columns and tables in expressions, whole rows, and fields of records.

use sqlparser::{
    ast::{AccessExpr, Expr, Ident, ObjectName, Subscript},
    tokenizer::Location,
};

use super::{cast::title, composite::attribute_at};
use crate::{
    Error,
    binder::{
        Binder,
        names::{name_parts, syntax_error},
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _},
        scope::{ScopeColumn, ScopeTable, missing_table},
        similar_names::missing_column,
        tree::{Cast, ProcedureRef, Scalar, ScalarKind, SubqueryKind},
    },
    functions::io::composite::COMPOSITE_VALUE,
    parser::fold,
    pg_types::pg_type::PgType,
};

/// Columns that PostgreSQL adds to every table.
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "ctid", "xmin", "cmin", "xmax", "cmax"];

/// Words for calls without parentheses that the parser takes for names.
const SESSION_NAMES: [&str; 2] = ["current_role", "current_schema"];

impl Binder<'_> {
    /// Binds the name of a column, or of a table for its whole row.
    pub(super) fn bind_name(&mut self, names: &[Ident]) -> Bound<Operand> {
        let bound =
            self.bind_column_or_variable(names, |binder| binder.bind_column_or_argument(names));
        // The name before a subscript is not bound as an expression.
        if let (Some(_), [name], Ok(value)) = (&self.notes, names, &bound) {
            self.note_expression(&Expr::Identifier(name.clone()), &value.scalar);
        }
        bound
    }

    pub(in crate::binder) fn bind_scope_name(&mut self, names: &[Ident]) -> Bound<Operand> {
        let start = names.first().map_or(NOWHERE, |first| first.span.start);
        match names {
            [name] => self.bind_plain_name(name, start),
            [table, column] => self.bind_qualified(None, table, column, start),
            [schema, table, column] => self.bind_qualified(Some(schema), table, column, start),
            [database, schema, table, column] if fold(database) == self.schema.database_name() => {
                self.bind_qualified(Some(schema), table, column, start)
            }
            _ => Err(too_many_names(names)).at(start),
        }
    }

    fn bind_plain_name(&mut self, ident: &Ident, start: Location) -> Bound<Operand> {
        let name = fold(ident);
        if ident.quote_style.is_none() && name == "default" {
            let error = Error::of("42601", "DEFAULT is not allowed in this context");
            return Err(BindError::new(start, error));
        }
        if ident.quote_style.is_none() && SESSION_NAMES.contains(&name.as_str()) {
            return self.bind_keyword(&name, None, start);
        }
        if let Some(column) = self.find_column(&name, start)? {
            return Ok(self.use_column(&column, start));
        }
        if SYSTEM_COLUMNS.contains(&name.as_str())
            && let Some(table) = self.only_table(&name).at(start)?
            && let Some(value) = self.system_column(&table, &name, start).at(start)?
        {
            return Ok(value);
        }
        match self.find_table(None, &name, start)?.cloned() {
            Some(table) => Ok(self.whole_row(&table, start)),
            None => Err(self.missing_column(None, &name)).at(start),
        }
    }

    /// Finds a column by its name in the innermost query that has it.
    fn find_column(&self, name: &str, start: Location) -> Bound<Option<ScopeColumn>> {
        for scope in self.scopes() {
            if let Some(column) = scope.find_column(name, start)? {
                return Ok(Some(column.clone()));
            }
        }
        Ok(None)
    }

    fn bind_qualified(
        &mut self,
        schema: Option<&Ident>,
        table: &Ident,
        column: &Ident,
        start: Location,
    ) -> Bound<Operand> {
        let (schema, table_name, name) = (schema.map(fold), fold(table), fold(column));
        let Some(table) = self.find_table(schema.as_deref(), &table_name, start)? else {
            let error = missing_table(self.scopes(), schema.as_deref(), &table_name);
            return Err(BindError::new(start, error));
        };
        let mut columns = table.columns.iter().filter(|column| column.name == name);
        let Some(found) = columns.next().cloned() else {
            let table = table.clone();
            let value = self.system_column(&table, &name, start).at(start)?;
            return value.ok_or_else(|| self.missing_column(Some(&table_name), &name)).at(start);
        };
        if columns.next().is_some() {
            let message = format_args!("column reference \"{name}\" is ambiguous");
            return Err(BindError::new(start, Error::of("42702", message)));
        }
        Ok(self.use_column(&found, start))
    }

    /// Returns the table of a system column whose name stands alone.
    fn only_table(&self, column: &str) -> Result<Option<ScopeTable>, Error> {
        for scope in self.scopes() {
            let mut tables = scope.all_columns().filter(|table| table.definition.is_some());
            let Some(table) = tables.next() else { continue };
            return match tables.next() {
                None => Ok(Some(table.clone())),
                Some(_) => Err(Error::of(
                    "42702",
                    format_args!("column reference \"{column}\" is ambiguous"),
                )),
            };
        }
        Ok(None)
    }

    /// Binds a system column, which is NULL where an outer join found no row.
    fn system_column(
        &mut self,
        table: &ScopeTable,
        name: &str,
        start: Location,
    ) -> Result<Option<Operand>, Error> {
        let Some(definition) = &table.definition else { return Ok(None) };
        let value = match name {
            "ctid" => {
                let shows_keys =
                    self.schema.shows_all_rows(&definition.schema, &definition.name)?;
                self.row_address(table, shows_keys)
            }
            "xmax" => definition.xmax.clone(),
            _ => (self.schema.system_column(&definition.schema, &definition.name, name)).map(
                |(value, pg_type)| Scalar { kind: ScalarKind::Constant(value.into()), pg_type },
            ),
        };
        let Some(value) = value else { return Ok(None) };
        value.each_column(&mut |id| self.uses.push((id, start)));
        self.uses.extend(table.marker.map(|marker| (marker, start)));
        Ok(Some(where_present(table, Operand::new(value.kind, value.pg_type, start))))
    }

    fn missing_column(&self, table: Option<&str>, name: &str) -> Error {
        let has_table = self.scopes().any(|scope| {
            let named = |entry: &ScopeTable| {
                entry.definition.is_some() && table.is_none_or(|table| entry.name == table)
            };
            scope.tables.iter().any(named)
        });
        match has_table && SYSTEM_COLUMNS.contains(&name) {
            true => Error::unsupported(format_args!("the system column {name}")),
            false => missing_column(self.scopes(), table, name),
        }
    }

    /// Finds a table by its name in the innermost query that has it.
    pub(in crate::binder) fn find_table(
        &self,
        schema: Option<&str>,
        name: &str,
        start: Location,
    ) -> Bound<Option<&ScopeTable>> {
        for scope in self.scopes() {
            if let Some(table) = scope.find_table(schema, name, start)? {
                return Ok(Some(table));
            }
        }
        Ok(None)
    }

    /// Returns a column as an expression.
    pub(in crate::binder) fn use_column(
        &mut self,
        column: &ScopeColumn,
        start: Location,
    ) -> Operand {
        self.uses.push((column.id, start));
        Operand::column(column.id, column.pg_type, start)
    }

    /// Returns the row of a table as a record, which is NULL where an outer join found no row.
    fn whole_row(&mut self, table: &ScopeTable, start: Location) -> Operand {
        if let ([value], true) = (table.columns.as_slice(), table.is_value) {
            return self.use_column(value, start);
        }
        if let Some((name, pg_type)) =
            table.columns.first().and_then(|first| self.facts(first.id).composite.clone())
            && name == table.name
            && self
                .attributes_of(pg_type)
                .iter()
                .map(|(_, own)| *own)
                .eq(table.columns.iter().map(|own| own.pg_type))
        {
            let values = table.columns.iter().map(|column| self.use_column(column, start).scalar);
            let kind = ScalarKind::Call(ProcedureRef(&COMPOSITE_VALUE), values.collect());
            return where_present(table, Operand::new(kind, pg_type, start));
        }
        let aliases = table.columns.iter().map(|column| column.name.clone());
        self.field_aliases.extend(aliases.zip(table.field_names.iter().cloned()));
        let fields = table.columns.iter().enumerate().map(|(at, column)| {
            let value = self.use_column(column, start).scalar;
            (table.field_names.get(at).unwrap_or(&column.name).clone(), value)
        });
        let row = ScalarKind::Row(fields.collect());
        where_present(table, Operand::new(row, PgType::RECORD, start))
    }

    /// Binds `table.*` as a value.
    pub(super) fn bind_whole_row(&mut self, name: &ObjectName) -> Bound<Operand> {
        match self.named_table(name) {
            Ok((table, start)) => Ok(self.whole_row(&table, start)),
            Err(error) => self.record_variable(name, error),
        }
    }

    /// Returns the columns that `table.*` stands for, with their names.
    pub(in crate::binder) fn table_columns(
        &mut self,
        name: &ObjectName,
    ) -> Bound<Vec<(String, Operand)>> {
        let (table, start) = match self.named_table(name) {
            Ok(found) => found,
            Err(error) => {
                let record = self.record_variable(name, error)?;
                return self.all_fields(record);
            }
        };
        let column = |column: ScopeColumn| {
            let value = self.use_column(&column, start);
            (column.name, value)
        };
        Ok(table.columns.into_iter().map(column).collect())
    }

    /// Finds the table of `table.*`.
    fn named_table(&self, name: &ObjectName) -> Bound<(ScopeTable, Location)> {
        let parts = name_parts(name)?;
        let start = parts.first().map_or(NOWHERE, |first| first.span.start);
        let (schema, table) = match parts.as_slice() {
            [table] => (None, fold(table)),
            [schema, table] => (Some(fold(schema)), fold(table)),
            [database, schema, table] if fold(database) == self.schema.database_name() => {
                (Some(fold(schema)), fold(table))
            }
            _ => {
                let names: Vec<Ident> = parts.into_iter().cloned().collect();
                return Err(too_many_names(&names)).at(start);
            }
        };
        match self.find_table(schema.as_deref(), &table, start)? {
            Some(found) => Ok((found.clone(), start)),
            None => {
                let error = missing_table(self.scopes(), schema.as_deref(), &table);
                Err(BindError::new(start, error))
            }
        }
    }

    /// Binds fields and subscripts after an expression: `(r).x`, `a[1]`.
    pub(super) fn bind_access(&mut self, root: &Expr, chain: &[AccessExpr]) -> Bound<Operand> {
        let mut chain = chain;
        let mut operand = match root {
            Expr::Identifier(first) => {
                // `table.column[1]` begins with a qualified name.
                let mut names = vec![first.clone()];
                while let [AccessExpr::Dot(Expr::Identifier(name)), rest @ ..] = chain {
                    names.push(name.clone());
                    chain = rest;
                }
                self.bind_name(&names)?
            }
            _ => self.bind(root)?,
        };
        while let Some((access, rest)) = chain.split_first() {
            operand = match access {
                AccessExpr::Dot(Expr::Identifier(name)) => {
                    chain = rest;
                    self.field(operand, &fold(name))?
                }
                AccessExpr::Dot(other) => return Err(syntax_error(other)).at(operand.start),
                AccessExpr::Subscript(_) => {
                    let is_subscript =
                        |access: &&AccessExpr| matches!(access, AccessExpr::Subscript(_));
                    let count = chain.iter().take_while(is_subscript).count();
                    let (subscripts, rest) = chain.split_at(count);
                    chain = rest;
                    let subscripts: Vec<&Subscript> = subscripts
                        .iter()
                        .filter_map(|access| match access {
                            AccessExpr::Subscript(subscript) => Some(subscript),
                            AccessExpr::Dot(_) => None,
                        })
                        .collect();
                    self.bind_subscripts(operand, &subscripts)?
                }
            };
        }
        Ok(operand)
    }

    /// Returns the field of a record.
    pub(in crate::binder) fn field(&mut self, record: Operand, name: &str) -> Bound<Operand> {
        let start = record.start;
        if record.pg_type() != PgType::RECORD && !record.pg_type().is_composite() {
            let pg_type = title(record.pg_type());
            let message = format_args!(
                "column notation .{name} applied to type {pg_type}, which is not a composite type"
            );
            return Err(BindError::new(start, Error::of("42809", message)));
        }
        let fields = self.selectable_fields(&record);
        let position = |name: &str| fields.iter().position(|(field, _)| field == name);
        // Unlike in PostgreSQL, an alias also finds its field outside of its query: stored views may rely on that.
        let aliased = self.field_aliases.iter().filter(|(alias, _)| alias == name);
        let mut names = std::iter::once(name).chain(aliased.map(|(_, field)| field.as_str()));
        let Some(at) = names.find_map(position) else {
            let message = match self.table_of(&record) {
                Some(table) => format!("column {table}.{name} does not exist"),
                None if record.pg_type().is_composite() => {
                    format!("column \"{name}\" not found in data type {}", title(record.pg_type()))
                }
                None => format!("could not identify column \"{name}\" in record data type"),
            };
            return Err(BindError::new(start, Error::of("42703", message)));
        };
        self.field_at(record, at)
    }

    /// Returns the fields of a record by the names that select them: `(t).a` means `t.a`, also if `a` is an alias.
    fn selectable_fields(&self, record: &Operand) -> Vec<(String, PgType)> {
        let is_its_row = |table: &&ScopeTable| {
            let values = table
                .columns
                .iter()
                .map(|own| Operand::column(own.id, own.pg_type, NOWHERE).scalar);
            let row = ScalarKind::Row(table.field_names.iter().cloned().zip(values).collect());
            where_present(table, Operand::new(row, PgType::RECORD, NOWHERE)).scalar == record.scalar
        };
        let tables = self.scopes().flat_map(|scope| &scope.tables);
        let table = tables.filter(|table| !table.field_names.is_empty()).find(is_its_row);
        match table {
            Some(table) => {
                table.columns.iter().map(|own| (own.name.clone(), own.pg_type)).collect()
            }
            None => self.fields_of(&record.scalar),
        }
    }

    /// Returns the name of the table whose row a record is.
    fn table_of(&self, record: &Operand) -> Option<&str> {
        let ScalarKind::Row(fields) = &record.scalar.kind else { return None };
        let (_, Scalar { kind: ScalarKind::Column(id), .. }) = fields.first()? else { return None };
        let is_row = record.field_starts.is_none();
        let (table, _) = self.scopes().find_map(|scope| scope.name_of(*id)).filter(|_| is_row)?;
        Some(&table.name)
    }

    /// Returns all fields of a record with their names: `(r).*`.
    pub(in crate::binder) fn all_fields(
        &mut self,
        record: Operand,
    ) -> Bound<Vec<(String, Operand)>> {
        let fields = self.selectable_fields(&record);
        let start = record.start;
        if fields.is_empty() {
            let pg_type = title(record.pg_type());
            let error = match record.pg_type() {
                PgType::RECORD => Error::of("42809", "record type has not been registered"),
                _ => Error::of("42809", format_args!("type {pg_type} is not composite")),
            };
            return Err(BindError::new(start, error));
        }
        let field = |(at, (name, _)): (usize, (String, PgType))| {
            let record = self.copy(&record);
            Ok((name, self.field_at(record, at)?))
        };
        fields.into_iter().enumerate().map(field).collect()
    }

    fn field_at(&mut self, record: Operand, at: usize) -> Bound<Operand> {
        let start = record.start;
        let pg_type = self.fields_of(&record.scalar).get(at).map(|(_, pg_type)| *pg_type);
        let pg_type = pg_type.unwrap_or(PgType::TEXT);
        let kind = match record.scalar.kind {
            _ if record.pg_type().is_composite() => attribute_at(record.scalar, at, pg_type),
            ScalarKind::Row(fields) => match fields.into_iter().nth(at) {
                Some((_, field)) => {
                    return self.known(Operand::new(field.kind, field.pg_type, start));
                }
                None => return Err(Error::unsupported("this field of a record").into()),
            },
            kind => {
                let record = Scalar { kind, pg_type: PgType::RECORD };
                ScalarKind::Field(Box::new(record), at)
            }
        };
        Ok(Operand::new(kind, pg_type, start))
    }

    /// Returns names and types of a record's fields; empty if they are not known.
    pub(in crate::binder) fn fields_of(&self, scalar: &Scalar) -> Vec<(String, PgType)> {
        match &scalar.kind {
            _ if scalar.pg_type.is_composite() => self.attributes_of(scalar.pg_type),
            ScalarKind::Row(fields) => {
                let field = |(name, field): &(String, Scalar)| (name.clone(), field.pg_type);
                fields.iter().map(field).collect()
            }
            ScalarKind::Column(id) => self.facts(*id).fields.clone(),
            ScalarKind::Subquery(subquery) => match &subquery.kind {
                SubqueryKind::Value(id) => self.facts(*id).fields.clone(),
                _ => Vec::new(),
            },
            ScalarKind::Case(branches, _) => {
                branches.first().map(|(_, result)| self.fields_of(result)).unwrap_or_default()
            }
            ScalarKind::Coalesce(values) => {
                values.first().map(|value| self.fields_of(value)).unwrap_or_default()
            }
            ScalarKind::Cast(inner, Cast::Relabel) => self.fields_of(inner),
            _ => self.routine_fields(scalar).unwrap_or_default(),
        }
    }
}

/// Makes a value NULL in the rows for which an outer join found none of a table.
fn where_present(table: &ScopeTable, value: Operand) -> Operand {
    let Some(marker) = table.marker else { return value };
    let marker = Scalar { kind: ScalarKind::Column(marker), pg_type: PgType::BOOL };
    let exists = Scalar { kind: ScalarKind::IsNotNull(Box::new(marker)), pg_type: PgType::BOOL };
    let pg_type = value.pg_type();
    Operand::new(ScalarKind::Case(vec![(exists, value.scalar)], None), pg_type, value.start)
}

fn too_many_names(names: &[Ident]) -> Error {
    let shown = names.iter().map(fold).collect::<Vec<_>>().join(".");
    match names.len() {
        ..5 => {
            let message = format_args!("cross-database references are not implemented: {shown}");
            Error::of("0A000", message)
        }
        _ => {
            let message = format_args!("improper qualified name (too many dotted names): {shown}");
            Error::of("42601", message)
        }
    }
}
