//! Implements the calls of Flight SQL; the details are in the other files of this module.

use std::sync::Arc;

use arrow::datatypes::Schema;
use arrow_flight::{
    Action, ActionType, FlightDescriptor, FlightEndpoint, FlightInfo, HandshakeRequest,
    HandshakeResponse, Ticket,
    flight_service_server::FlightService as Rpc,
    sql::{
        ActionBeginTransactionRequest, ActionBeginTransactionResult,
        ActionClosePreparedStatementRequest, ActionCreatePreparedStatementRequest,
        ActionCreatePreparedStatementResult, ActionEndTransactionRequest, Any, CommandGetCatalogs,
        CommandGetCrossReference, CommandGetDbSchemas, CommandGetExportedKeys,
        CommandGetImportedKeys, CommandGetPrimaryKeys, CommandGetSqlInfo, CommandGetTableTypes,
        CommandGetTables, CommandPreparedStatementQuery, CommandPreparedStatementUpdate,
        CommandStatementIngest, CommandStatementQuery, CommandStatementUpdate,
        DoPutPreparedStatementResult, EndTransaction, ProstMessageExt, SqlInfo,
        TicketStatementQuery,
        server::{FlightSqlService, PeekableFlightDataStream},
    },
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryFutureExt, future::BoxFuture, stream};
use hypertide_engine::Engine;
use hypertide_proto::error::shorten_for_status;
use hypertide_runtime::{Error, SqlState};
use prost::Message;
use tonic::{
    Request, Response, Status, Streaming,
    metadata::{MetadataMap, MetadataValue},
};

use super::{
    finished_results::{FinishedResults, TICKET_TYPE},
    ingest, input,
    login::Login,
    metadata,
    opaque_arc::OpaqueArc,
    parameters::parameter_schema,
    prepared::{self, Handle},
    session_actions,
    sessions::Sessions,
    statement::{self, RowStream},
    status::status,
};

type HandshakeStream = <FlightService as Rpc>::HandshakeStream;

/// The work of a call that plans or runs a statement.
///
/// Methods of [`FlightSqlService`] only pass such a future on, which keeps this crate quick to compile: the compiler
/// proves once that the work is `Send`. In the body of an `async_trait` method it would do so again for each of them,
/// through every type of a session, which takes seconds a method.
type Call<T> = BoxFuture<'static, Result<T, Status>>;

/// Flight SQL service; holds the state shared by all calls.
#[derive(Clone, Debug)]
pub(super) struct FlightService {
    sessions: OpaqueArc<Sessions>,
    results: FinishedResults,
}

impl FlightService {
    /// Creates the service over this engine.
    pub(super) fn new(engine: Arc<Engine>) -> Self {
        Self {
            sessions: OpaqueArc::new(Sessions::new(engine)),
            results: FinishedResults::default(),
        }
    }

    /// Answers GetFlightInfo for a statement with the schema of its result, which requires planning.
    ///
    /// A statement that has effects or no rows runs here at once, because clients may fetch a ticket late, never or twice.
    /// The returned ticket then stands for its result.
    fn planned(
        &self,
        handle: Handle,
        ticket: Bytes,
        request: Request<FlightDescriptor>,
    ) -> Call<Response<FlightInfo>> {
        let results = self.results.clone();
        let sessions = self.sessions.get();
        let call = async move {
            let headers = request.metadata();
            let mut session = statement::session(&sessions, headers, &handle.transaction).await?;
            let planned = statement::plan(&mut session, &handle.sql).await?;
            let schema = prepared::result_schema(&planned);
            if planned.columns.is_some() {
                if !session.has_effects(&planned)? {
                    return info(&schema, ticket, request);
                }
                let role = Login::of_call()?.role;
                let messages = statement::collect_result(session, planned, &handle).await?;
                return info(&schema, results.issue_ticket(role, messages), request);
            }
            let rows = statement::bound_rows(&session, &planned, handle.parameters()?)?;
            let changed = statement::whole(session, planned, rows).await?;
            tracing::debug!(changed, "executed a statement without rows");
            let done = TicketStatementQuery { statement_handle: Bytes::new() };
            info(&schema, done.as_any().encode_to_vec().into(), request)
        };
        call.map_err(status).boxed()
    }

    fn rows(&self, handle: Handle, request: Request<Ticket>) -> Call<Response<RowStream>> {
        let sessions = self.sessions.get();
        let call = async move { statement::rows(&sessions, request.metadata(), &handle).await };
        call.map_ok(Response::new).map_err(status).boxed()
    }

    fn update(
        &self,
        handle: Handle,
        request: Request<PeekableFlightDataStream>,
        bound: bool,
    ) -> Call<i64> {
        let sessions = self.sessions.get();
        let call = async move {
            let headers = request.metadata();
            let mut session = statement::session(&sessions, headers, &handle.transaction).await?;
            let planned = statement::plan(&mut session, &handle.sql).await?;
            let sent = if bound { input::batches(request.into_inner()).await? } else { None };
            let parameters = match sent {
                Some(rows) => Some(prepared::collect(rows).await?),
                None => handle.parameters()?,
            };
            let rows = statement::bound_rows(&session, &planned, parameters)?;
            statement::whole(session, planned, rows).await
        };
        call.map_err(status).boxed()
    }

    fn ingest(
        &self,
        command: CommandStatementIngest,
        request: Request<PeekableFlightDataStream>,
    ) -> Call<i64> {
        let sessions = self.sessions.get();
        let call = async move {
            let headers = request.metadata().clone();
            let rows = input::batches(request.into_inner()).await?;
            let rows = rows.ok_or_else(|| {
                Error::new(SqlState("08P01"), "an ingest needs a schema and batches")
            })?;
            let rows = input::in_server_types(rows);
            ingest::run(&sessions, &headers, command, rows).await
        };
        call.map_err(status).boxed()
    }

    /// Plans a statement without running it.
    pub(super) fn prepare(
        &self,
        handle: Handle,
        headers: MetadataMap,
    ) -> Call<ActionCreatePreparedStatementResult> {
        let sessions = self.sessions.get();
        let call = async move {
            let mut session = statement::session(&sessions, &headers, &handle.transaction).await?;
            let planned = statement::plan(&mut session, &handle.sql).await?;
            Ok(ActionCreatePreparedStatementResult {
                prepared_statement_handle: handle.bytes(),
                dataset_schema: prepared::schema_bytes(&prepared::result_schema(&planned))?,
                parameter_schema: prepared::schema_bytes(&parameter_schema(&planned))?,
            })
        };
        call.map_err(status).boxed()
    }

    fn begin(&self, request: Request<Action>) -> Call<Bytes> {
        let sessions = self.sessions.get();
        let call = async move { statement::begin_transaction(&sessions, request.metadata()).await };
        call.map_err(status).boxed()
    }

    fn end(&self, query: ActionEndTransactionRequest, request: Request<Action>) -> Call<()> {
        let sessions = self.sessions.get();
        let call = async move {
            let commit = match query.action() {
                EndTransaction::Commit => true,
                EndTransaction::Rollback => false,
                EndTransaction::Unspecified => {
                    let message = "EndTransaction must commit or roll back";
                    return Err(Error::new(SqlState("08P01"), message));
                }
            };
            let headers = request.metadata();
            statement::end_transaction(&sessions, headers, &query.transaction_id, commit).await
        };
        call.map_err(status).boxed()
    }

    /// Returns the newest catalog of a call's database.
    fn image(&self, request: Request<Ticket>) -> Call<Arc<hypertide_meta::Image>> {
        let sessions = self.sessions.get();
        let call = async move {
            let image = statement::image(sessions.engine()).await?;
            let session = sessions.fresh(&Login::of_call()?.role, request.metadata())?;
            Ok::<_, Error>(image.with_scope(session.engine().scope()))
        };
        call.map_err(status).boxed()
    }
}

/// Binds parameters to a prepared statement and returns its new handle.
fn bound(
    query: CommandPreparedStatementQuery,
    request: Request<PeekableFlightDataStream>,
) -> Call<Bytes> {
    let call = async move {
        let mut handle = Handle::read(&query.prepared_statement_handle)?;
        if let Some(rows) = input::batches(request.into_inner()).await? {
            handle.bind(&prepared::collect(rows).await?)?;
        }
        Ok(handle.bytes())
    };
    call.map_err(status).boxed()
}

/// Answers GetFlightInfo with one endpoint without an address, which means this server.
fn info(
    schema: &Schema,
    ticket: Bytes,
    request: Request<FlightDescriptor>,
) -> Result<Response<FlightInfo>, Error> {
    let endpoint = FlightEndpoint::new().with_ticket(Ticket::new(ticket));
    let info = FlightInfo::new().try_with_schema(schema).map_err(|error| {
        Error::new(SqlState("XX000"), format!("cannot encode the schema of the result: {error}"))
    })?;
    let info = info.with_endpoint(endpoint).with_descriptor(request.into_inner());
    Ok(Response::new(info))
}

/// Answers GetFlightInfo for metadata; the ticket contains the command itself.
fn command_info(
    schema: &Schema,
    command: &impl ProstMessageExt,
    request: Request<FlightDescriptor>,
) -> Result<Response<FlightInfo>, Status> {
    info(schema, command.as_any().encode_to_vec().into(), request).map_err(status)
}

fn one(batch: Result<arrow::array::RecordBatch, Error>) -> Result<Response<RowStream>, Status> {
    batch.map(|batch| Response::new(statement::encode_one(batch))).map_err(status)
}

#[tonic::async_trait]
impl FlightSqlService for FlightService {
    type FlightService = Self;

    /// Returns a token, by which the client proves in later calls that it has logged in.
    async fn do_handshake(
        &self,
        _request: Request<Streaming<HandshakeRequest>>,
    ) -> Result<Response<HandshakeStream>, Status> {
        let token = Login::of_call().and_then(|login| login.token()).map_err(status)?;
        let answer = HandshakeResponse { protocol_version: 0, payload: token.clone().into() };
        let answers: HandshakeStream = stream::iter([Ok(answer)]).boxed();
        let mut response = Response::new(answers);
        let bearer = MetadataValue::try_from(format!("Bearer {token}"));
        let bearer = bearer.map_err(|_| Status::internal("could not create a token"))?;
        response.metadata_mut().insert("authorization", bearer);
        Ok(response)
    }

    async fn get_flight_info_statement(
        &self,
        query: CommandStatementQuery,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        let handle = Handle::new(query.query, query.transaction_id);
        let ticket = TicketStatementQuery { statement_handle: handle.bytes() };
        let ticket = ticket.as_any().encode_to_vec().into();
        self.planned(handle, ticket, request).await
    }

    async fn get_flight_info_prepared_statement(
        &self,
        query: CommandPreparedStatementQuery,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        let handle = Handle::read(&query.prepared_statement_handle).map_err(status)?;
        let ticket = query.as_any().encode_to_vec().into();
        self.planned(handle, ticket, request).await
    }

    async fn do_get_statement(
        &self,
        ticket: TicketStatementQuery,
        request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        if ticket.statement_handle.is_empty() {
            return Ok(Response::new(statement::no_rows()));
        }
        let handle = Handle::read(&ticket.statement_handle).map_err(status)?;
        self.rows(handle, request).await
    }

    /// Returns the result of a statement that has run already.
    async fn do_get_fallback(
        &self,
        _request: Request<Ticket>,
        ticket: Any,
    ) -> Result<Response<RowStream>, Status> {
        if ticket.type_url != TICKET_TYPE {
            let message = format!("unknown type of ticket {:?}", ticket.type_url);
            return Err(Status::unimplemented(shorten_for_status(message)));
        }
        let role = Login::of_call().map_err(status)?.role;
        let messages = self.results.redeem_ticket(&role, ticket.value).map_err(status)?;
        Ok(Response::new(statement::with_statuses(messages.into_stream())))
    }

    async fn do_get_prepared_statement(
        &self,
        query: CommandPreparedStatementQuery,
        request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        let handle = Handle::read(&query.prepared_statement_handle).map_err(status)?;
        self.rows(handle, request).await
    }

    async fn do_put_statement_update(
        &self,
        command: CommandStatementUpdate,
        request: Request<PeekableFlightDataStream>,
    ) -> Result<i64, Status> {
        self.update(Handle::new(command.query, command.transaction_id), request, false).await
    }

    async fn do_put_statement_ingest(
        &self,
        command: CommandStatementIngest,
        request: Request<PeekableFlightDataStream>,
    ) -> Result<i64, Status> {
        self.ingest(command, request).await
    }

    async fn do_put_prepared_statement_query(
        &self,
        query: CommandPreparedStatementQuery,
        request: Request<PeekableFlightDataStream>,
    ) -> Result<DoPutPreparedStatementResult, Status> {
        let handle = bound(query, request).await?;
        Ok(DoPutPreparedStatementResult { prepared_statement_handle: Some(handle) })
    }

    async fn do_put_prepared_statement_update(
        &self,
        query: CommandPreparedStatementUpdate,
        request: Request<PeekableFlightDataStream>,
    ) -> Result<i64, Status> {
        let handle = Handle::read(&query.prepared_statement_handle).map_err(status)?;
        self.update(handle, request, true).await
    }

    async fn do_action_create_prepared_statement(
        &self,
        query: ActionCreatePreparedStatementRequest,
        request: Request<Action>,
    ) -> Result<ActionCreatePreparedStatementResult, Status> {
        self.prepare(Handle::new(query.query, query.transaction_id), request.into_parts().0).await
    }

    async fn do_action_begin_transaction(
        &self,
        _query: ActionBeginTransactionRequest,
        request: Request<Action>,
    ) -> Result<ActionBeginTransactionResult, Status> {
        let transaction_id = self.begin(request).await?;
        Ok(ActionBeginTransactionResult { transaction_id })
    }

    async fn do_action_end_transaction(
        &self,
        query: ActionEndTransactionRequest,
        request: Request<Action>,
    ) -> Result<(), Status> {
        self.end(query, request).await
    }

    async fn list_custom_actions(&self) -> Option<Vec<Result<ActionType, Status>>> {
        Some(session_actions::list_actions().map(Ok).collect())
    }

    async fn do_action_fallback(
        &self,
        request: Request<Action>,
    ) -> Result<Response<<Self as Rpc>::DoActionStream>, Status> {
        let sessions = self.sessions.get();
        let answer = session_actions::perform(&sessions, &request).await.map_err(status)?;
        Ok(answer.map(|body| stream::iter([Ok(arrow_flight::Result { body })]).boxed()))
    }

    /// Does nothing, since the server keeps no state for a prepared statement.
    async fn do_action_close_prepared_statement(
        &self,
        _query: ActionClosePreparedStatementRequest,
        _request: Request<Action>,
    ) -> Result<(), Status> {
        Ok(())
    }

    async fn get_flight_info_catalogs(
        &self,
        query: CommandGetCatalogs,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        command_info(&query.into_builder().schema(), &query, request)
    }

    async fn get_flight_info_schemas(
        &self,
        query: CommandGetDbSchemas,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        command_info(&query.clone().into_builder().schema(), &query, request)
    }

    async fn get_flight_info_tables(
        &self,
        query: CommandGetTables,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        command_info(&query.clone().into_builder().schema(), &query, request)
    }

    async fn get_flight_info_table_types(
        &self,
        query: CommandGetTableTypes,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        command_info(&query.into_builder().schema(), &query, request)
    }

    async fn get_flight_info_sql_info(
        &self,
        query: CommandGetSqlInfo,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        command_info(&metadata::sql_info_schema(), &query, request)
    }

    async fn get_flight_info_primary_keys(
        &self,
        query: CommandGetPrimaryKeys,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        command_info(&metadata::primary_keys_schema(), &query, request)
    }

    async fn get_flight_info_exported_keys(
        &self,
        query: CommandGetExportedKeys,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        command_info(&metadata::foreign_keys_schema(), &query, request)
    }

    async fn get_flight_info_imported_keys(
        &self,
        query: CommandGetImportedKeys,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        command_info(&metadata::foreign_keys_schema(), &query, request)
    }

    async fn get_flight_info_cross_reference(
        &self,
        query: CommandGetCrossReference,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        command_info(&metadata::foreign_keys_schema(), &query, request)
    }

    async fn do_get_catalogs(
        &self,
        query: CommandGetCatalogs,
        request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        one(metadata::catalogs(query, &*self.image(request).await?))
    }

    async fn do_get_schemas(
        &self,
        query: CommandGetDbSchemas,
        request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        one(metadata::schemas(query, &*self.image(request).await?))
    }

    async fn do_get_tables(
        &self,
        query: CommandGetTables,
        request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        one(metadata::tables(query, &*self.image(request).await?))
    }

    async fn do_get_table_types(
        &self,
        query: CommandGetTableTypes,
        _request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        one(metadata::table_types(query))
    }

    async fn do_get_sql_info(
        &self,
        query: CommandGetSqlInfo,
        _request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        one(metadata::sql_info(query))
    }

    async fn do_get_primary_keys(
        &self,
        query: CommandGetPrimaryKeys,
        request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        one(metadata::primary_keys(&query, &*self.image(request).await?))
    }

    async fn do_get_exported_keys(
        &self,
        query: CommandGetExportedKeys,
        request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        let image = self.image(request).await?;
        one(metadata::foreign_keys(&image, &|link| {
            metadata::is_named(&image, link.parent, &query.catalog, &query.db_schema, &query.table)
        }))
    }

    async fn do_get_imported_keys(
        &self,
        query: CommandGetImportedKeys,
        request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        let image = self.image(request).await?;
        one(metadata::foreign_keys(&image, &|link| {
            metadata::is_named(&image, link.child, &query.catalog, &query.db_schema, &query.table)
        }))
    }

    async fn do_get_cross_reference(
        &self,
        query: CommandGetCrossReference,
        request: Request<Ticket>,
    ) -> Result<Response<RowStream>, Status> {
        let image = self.image(request).await?;
        one(metadata::foreign_keys(&image, &|link| {
            metadata::is_named(
                &image,
                link.parent,
                &query.pk_catalog,
                &query.pk_db_schema,
                &query.pk_table,
            ) && metadata::is_named(
                &image,
                link.child,
                &query.fk_catalog,
                &query.fk_db_schema,
                &query.fk_table,
            )
        }))
    }

    async fn register_sql_info(&self, _id: i32, _result: &SqlInfo) {}
}
