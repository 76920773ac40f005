//! The methods of [`Session`] that run statements.

use std::{borrow::Cow, sync::Arc};

use arrow::array::RecordBatch;
use datafusion::{common::ScalarValue, execution::SendableRecordBatchStream};
use futures::{TryStreamExt as _, future::BoxFuture};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_sql::{
    parser::{
        ParsedSize, Statement, definition::object::ObjectStatement, mark_escapes, parse,
        role::without_password, split, value_list::ValueList,
    },
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::user_types::UserTypes;
use hypertide_write::writer::name_lost_replicas;
use sqlparser::ast::{Expr, Value};

use super::{describe, prepared::take_domains, run, transaction};
use crate::{
    ExistingKeys, Prepared, Reply, Session,
    admin::registry,
    ddl::objects::temporary::finish_last_commit,
    dml::{copy::from::CopyIn, record_batches},
    session::{
        compiled::ListedInsert, plan_query, plan_query::prepared_literals::PreparedLiterals,
        routines::row_demand::RowDemand, transaction_block::failed_block,
    },
};

impl Session {
    /// Applies `standard_conforming_strings` to a text of the user. Stored and generated texts never depend on that setting.
    pub fn with_standard_literals<'a>(&mut self, sql: &'a str) -> Cow<'a, str> {
        let marked =
            (!self.settings.on("standard_conforming_strings")).then(|| mark_escapes(sql)).flatten();
        if marked.is_some() && self.settings.on("escape_string_warning") {
            self.notice("WARNING", "22P06", "nonstandard use of escape in a string literal");
        }
        marked.map_or(Cow::Borrowed(sql), Cow::Owned)
    }

    /// Splits text into statements: a client of the simple query protocol may send several at once.
    pub fn split(&self, sql: &str) -> Result<Vec<String>, Error> {
        Ok(split(sql).into_iter().map(str::to_owned).collect())
    }

    /// Parses and plans one statement. `hints` are the parameter types that the client declared.
    pub async fn prepare(
        &mut self,
        sql: &str,
        hints: &[Option<PgType>],
    ) -> Result<Prepared, Error> {
        let finished = finish_last_commit(self).await;
        self.end_preparing(sql, finished)?;
        let hints = &mut hints.to_vec();
        let domains = take_domains(self, hints).await;
        let parameter_domains = self.end_preparing(sql, domains)?;
        if let Some(prepared) = self.prepare_listed(sql, hints).await {
            return self.accept_parsed(sql, Ok(Prepared { parameter_domains, ..prepared }));
        }
        let parsed = self.parse_whole(sql);
        let mut prepared = self.accept_parsed(sql, parsed)?;
        let result = describe::describe(self, &prepared.statement, sql, hints).await;
        (prepared.parameters, prepared.columns) = self.end_preparing(sql, result)?;
        prepared.listed = self.list_described(&prepared, false);
        prepared.parameter_domains = parameter_domains;
        Ok(prepared)
    }

    /// Keeps a statement that was just prepared under a name.
    pub fn keep_prepared(&mut self, name: String, mut prepared: Prepared, is_from_sql: bool) {
        prepared.literals = PreparedLiterals::of(self, &prepared);
        self.named.insert(name, prepared, is_from_sql);
    }

    /// Describes an INSERT by its compiled template; `None` if the binder has to see the whole statement.
    async fn prepare_listed(&self, sql: &str, hints: &[Option<PgType>]) -> Option<Prepared> {
        let mut prepared = self.parse_listed(sql, hints)?;
        let listed = prepared.listed.as_ref()?;
        let image = self.engine.catalog.image();
        let compiled = self.compile_insert(listed, &image).await?;
        self.rights(&image).and_then(|rights| compiled.check_rights(&rights)).ok()?;
        let parameters = listed.parameter_types(&compiled, hints)?;
        // The parameters keep these types, whatever happens to the table.
        let declared: Vec<_> = parameters.iter().copied().map(Some).collect();
        if declared != hints {
            prepared = self.parse_listed(sql, &declared)?;
        }
        let columns = compiled.returning.as_ref().map(|query| Arc::clone(&query.columns));
        Some(Prepared { parameters, columns, ..prepared })
    }

    /// Splits an INSERT that was parsed and described as a whole. `is_prepare` is true if its text is that of a PREPARE.
    pub(crate) fn list_described(
        &self,
        prepared: &Prepared,
        is_prepare: bool,
    ) -> Option<Arc<ListedInsert>> {
        matches!(*prepared.statement, Statement::Change(_)).then_some(())?;
        let declared: Vec<_> = prepared.parameters.iter().copied().map(Some).collect();
        let list = ValueList::scan(&prepared.sql, &declared, is_prepare)?;
        self.list_insert(&prepared.sql, list, registry::has_effects)
    }

    /// Parses only the template of an INSERT; `None` if the statement must be parsed as a whole.
    fn parse_listed(&self, sql: &str, types: &[Option<PgType>]) -> Option<Prepared> {
        let list = ValueList::scan(sql, types, false)?;
        let sql = Arc::from(sql);
        let listed = self.list_insert(&sql, list, registry::has_effects)?;
        let memory = self.engine.reserve_for_parsing(0).ok()?;
        memory.try_grow(listed.size()).ok()?;
        Some(Prepared {
            sql,
            parameters: Vec::new(),
            columns: None,
            statement: Arc::clone(listed.template()),
            listed: Some(listed),
            parameter_domains: Vec::new(),
            plans: None,
            literals: None,
            is_rewritten: false,
            has_warned_of_modifier: Arc::default(),
            _memory: Arc::new(memory),
        })
    }

    /// Parses a statement without parameters that runs at once. Its columns stay unknown until then, which saves planning it
    /// twice.
    pub fn parse(&mut self, sql: &str) -> Result<Prepared, Error> {
        let parsed = self.parse_ahead(sql);
        self.accept_parsed(sql, parsed)
    }

    /// Makes a result of [`Session::parse_ahead`] the session's next statement.
    pub fn accept_parsed(
        &mut self,
        sql: &str,
        parsed: Result<Prepared, Error>,
    ) -> Result<Prepared, Error> {
        self.note_statement(sql);
        let result = parsed.and_then(|prepared| {
            let properties = prepared.statement.properties();
            if self.status() == TransactionStatus::Failed && !properties.runs_in_failed_block {
                return Err(failed_block());
            }
            self.note_text(&prepared);
            Ok(prepared)
        });
        self.end_preparing(sql, result)
    }

    fn end_preparing<T>(&mut self, sql: &str, result: Result<T, Error>) -> Result<T, Error> {
        if let Err(error) = &result {
            self.log_error(error);
            self.count_refusal();
            self.fail();
        }
        result.map_err(|error| error.at(sql))
    }

    /// Parses a statement without regard to the state of the session.
    pub fn parse_ahead(&self, sql: &str) -> Result<Prepared, Error> {
        self.parse_listed(sql, &[]).map_or_else(|| self.parse_whole(sql), Ok)
    }

    /// Like [`Session::parse_ahead`], with all rows of an INSERT in the syntax tree.
    pub(crate) fn parse_whole(&self, sql: &str) -> Result<Prepared, Error> {
        let size = ParsedSize::of(sql);
        let memory = self.engine.reserve_for_parsing(size.tokens + size.tree)?;
        let statement = Arc::new(parse(sql, registry::has_effects)?);
        let properties = statement.properties();
        memory.free();
        match properties.runs_in_failed_block {
            // A client can always end its transaction, which may free much memory.
            true => memory.grow(size.tree),
            false => memory.try_grow(size.tree)?,
        }
        let memory = Arc::new(memory);
        let sql = match properties.may_hold_password {
            true => Arc::from(without_password(sql)),
            false => Arc::from(sql),
        };
        Ok(Prepared {
            sql,
            parameters: Vec::new(),
            columns: None,
            statement,
            listed: None,
            parameter_domains: Vec::new(),
            plans: None,
            literals: None,
            is_rewritten: false,
            has_warned_of_modifier: Arc::default(),
            _memory: memory,
        })
    }

    /// Runs a statement.
    pub async fn execute(
        &mut self,
        statement: &Prepared,
        values: Vec<ScalarValue>,
    ) -> Result<Reply, Error> {
        self.execute_in_parts(statement, values, None).await
    }

    /// Runs a statement. If it is a query, the client may fetch only the `first_rows`, and the others later or never.
    pub async fn execute_in_parts(
        &mut self,
        statement: &Prepared,
        values: Vec<ScalarValue>,
        first_rows: Option<u32>,
    ) -> Result<Reply, Error> {
        if self.status() == TransactionStatus::Failed {
            self.fail();
            if !statement.statement.properties().runs_in_failed_block {
                return Err(failed_block());
            }
        }
        self.note_statement(&statement.sql);
        let run = self.begin_run(&statement.sql);
        let began = self.begin_statement();
        if let Some(count) = first_rows
            && matches!(self.executed_statement(statement), Statement::Query(_))
        {
            self.current.demand = RowDemand::AtLeast(count);
            self.current.is_fetched_in_parts = true;
        }
        let running = async {
            let _end = self.waiter.guard_statement();
            let removes = match &*statement.statement {
                Statement::Object(object) => matches!(**object, ObjectStatement::DropSchema(_)),
                other => matches!(other, Statement::Truncate(_) | Statement::Drop(..)),
            };
            let removal = removes.then(|| self.note_removal(&statement.sql)).flatten();
            let atomic = transaction::AtomicStatement::begin(self, removal.is_some());
            self.block.removal = removal.or(self.block.removal);
            let first_read = self.block.reads().map(|reads| reads.read_count());
            let result = run::run(self, statement, values).await;
            if let (Some(mark), Ok(reply)) = (first_read, &result) {
                self.note_exports(mark, &statement.statement, reply);
            }
            let result = result.map_err(|error| self.name_types_in(error));
            let reply = atomic.end(self, result).await?;
            transaction::split_at_write_id(self).await.map(|()| reply)
        };
        let result = Box::pin(running).await;
        let result = self.end_statement(began, result).await;
        let reply = result.map_err(|error| error.at(&statement.sql))?;
        Ok(match run {
            Some(run) => reply.counted_in(run, &mut self.copy_run),
            None => reply,
        })
    }

    /// Notes the tables of which a statement of a block gives all columns to its client.
    fn note_exports(&self, mark: u64, statement: &Statement, reply: &Reply) {
        let Some(reads) = self.block.reads() else { return };
        if matches!(statement, Statement::CopyTo(_) | Statement::Cursor(_)) {
            reads.note_exports(mark, |_| true);
        } else if let Reply::Rows { schema, .. } = reply {
            let image = self.engine.catalog.image();
            reads.note_exports(mark, |id| {
                image.catalog.table(id).is_some_and(|table| {
                    table
                        .columns
                        .columns
                        .iter()
                        .all(|own| schema.column_with_name(&own.name).is_some())
                })
            });
        }
    }

    pub(crate) fn name_types_in(&self, error: Error) -> Error {
        UserTypes { image: &self.engine.catalog.image(), path: &self.search_path() }
            .name_types_in(error)
    }

    /// Runs a statement to its end, and returns the first value of its result.
    pub(crate) fn run_for_value<'a>(
        &'a mut self,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<Option<ScalarValue>, Error>> {
        Box::pin(async move {
            let prepared = self.parse(sql)?;
            let Reply::Rows { mut stream, .. } = self.execute(&prepared, Vec::new()).await? else {
                return Ok(None);
            };
            let mut first = None;
            while let Some(batch) = stream.try_next().await? {
                if let Some(column) =
                    batch.columns().first().filter(|_| first.is_none() && batch.num_rows() > 0)
                {
                    first = Some(ScalarValue::try_from_array(column, 0)?);
                }
            }
            Ok(first)
        })
    }

    /// Returns the OID of the object with this name: of a table for `regclass`, of a role for `regrole`.
    pub async fn object_oid(&mut self, pg_type: PgType, name: &str) -> Result<u32, Error> {
        let frame = self.frame().await?;
        let name = [Expr::value(Value::SingleQuotedString(name.to_owned()))];
        let found = plan_query::evaluate_arguments(&frame, &name, &[pg_type], &[]).await?;
        match found.as_slice() {
            [ScalarValue::UInt32(Some(oid))] => Ok(*oid),
            other => Err(Error::of("XX000", format_args!("a name has the OID {other:?}"))),
        }
    }

    /// Ends a COPY FROM STDIN: commits its rows or adds them to the open transaction. Returns the command tag.
    pub async fn finish_copy(&mut self, copy: CopyIn) -> Result<String, Error> {
        self.copying = false;
        if self.status() == TransactionStatus::Failed {
            return Err(failed_block());
        }
        let began = self.begin_statement();
        let result = Box::pin(copy.finish(self)).await;
        let result = self.end_statement(began, result).await;
        if let Some(mut run) = self.copy_run.take() {
            run.rows = result.as_ref().ok().copied();
        }
        result.map(|rows| format!("COPY {rows}"))
    }

    /// Aborts a COPY FROM STDIN; none of its rows ever become visible.
    pub async fn abort_copy(&mut self, copy: CopyIn) {
        drop(copy);
        self.fail();
    }

    /// Appends record batches to a table as one statement, all or nothing, and returns the number of rows. Columns
    /// are matched by name; missing ones get their default.
    pub async fn ingest(
        &mut self,
        schema: &str,
        table: &str,
        rows: SendableRecordBatchStream,
        existing: ExistingKeys,
    ) -> Result<u64, Error> {
        if self.status() == TransactionStatus::Failed {
            return Err(failed_block());
        }
        let text = Arc::from(format!("bulk ingest into {table}"));
        self.note_statement(&text);
        let run = self.begin_run(&text);
        let began = self.begin_statement();
        let result = Box::pin(async {
            finish_last_commit(self).await?;
            record_batches::ingest(self, schema, table, rows, existing).await
        })
        .await;
        let result = result.map_err(|error| self.name_types_in(error));
        if let Some(mut run) = run {
            run.rows = result.as_ref().ok().copied();
        }
        self.end_statement(began, result).await
    }

    /// Returns the rows as [`Self::ingest`] would store them, and at least the stored rows that share a key with one of them. Like a
    /// check of keys, it needs only the right to insert and obeys no policy, so the client must not get these rows.
    pub fn find_keys<'a>(
        &'a mut self,
        schema: &'a str,
        table: &'a str,
        rows: &'a RecordBatch,
    ) -> BoxFuture<'a, Result<[RecordBatch; 2], Error>> {
        Box::pin(async move {
            let began = self.begin_statement();
            let result = record_batches::find_keys(self, schema, table, rows).await;
            self.end_statement(began, result).await
        })
    }

    /// Makes the statements up to [`Session::end_together`] one transaction, unless a transaction block is open.
    pub fn begin_together(&mut self) {
        if self.status() == TransactionStatus::Idle {
            self.settings.begin();
            self.block.begin_implicit();
        }
    }

    /// Commits the statements since [`Session::begin_together`], or rolls them back if one failed. Leaves a block
    /// opened by BEGIN unchanged.
    pub async fn end_together(&mut self) -> Result<(), Error> {
        if !self.block.is_implicit() {
            return Ok(());
        }
        if self.status() == TransactionStatus::Failed {
            self.fail();
        }
        self.end_shared_barrier();
        // Boxed, since every message of a client would otherwise copy the large state of a commit several times.
        let ended = Box::pin(transaction::end(self)).await;
        self.release_unused_locks().await;
        ended.map(|_| ()).map_err(name_lost_replicas)
    }

    /// Rolls back the statements since [`Session::begin_together`] if their caller was cancelled before it ended them.
    pub async fn abandon_together(&mut self) -> Result<(), Error> {
        if !self.block.is_implicit() {
            return Ok(());
        }
        self.fail();
        self.end_together().await
    }
}
