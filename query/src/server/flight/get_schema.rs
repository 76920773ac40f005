//! The call `GetSchema`, for which the Flight SQL server of `arrow-flight` has no hook.

use arrow_flight::{
    Action, Criteria, Empty, FlightData, FlightDescriptor, FlightInfo, HandshakeRequest, PollInfo,
    SchemaResult, Ticket,
    flight_service_server::FlightService as Rpc,
    sql::{Any, Command},
};
use hypertide_runtime::Error;
use prost::Message;
use tonic::{Request, Response, Status, Streaming};

use super::{prepared::Handle, service::FlightService, status::status};

type CallResult<T> = Result<Response<T>, Status>;

/// Answers `GetSchema`, and passes all other calls on.
#[derive(Debug)]
pub(super) struct SchemaService(pub(super) FlightService);

#[tonic::async_trait]
impl Rpc for SchemaService {
    type HandshakeStream = <FlightService as Rpc>::HandshakeStream;
    type ListFlightsStream = <FlightService as Rpc>::ListFlightsStream;
    type DoGetStream = <FlightService as Rpc>::DoGetStream;
    type DoPutStream = <FlightService as Rpc>::DoPutStream;
    type DoExchangeStream = <FlightService as Rpc>::DoExchangeStream;
    type DoActionStream = <FlightService as Rpc>::DoActionStream;
    type ListActionsStream = <FlightService as Rpc>::ListActionsStream;

    async fn get_schema(&self, request: Request<FlightDescriptor>) -> CallResult<SchemaResult> {
        let schema = match statement_of(request.get_ref()).map_err(status)? {
            // GetFlightInfo would run a statement with effects.
            Some(handle) => self.0.prepare(handle, request.into_parts().0).await?.dataset_schema,
            None => self.0.get_flight_info(request).await?.into_inner().schema,
        };
        Ok(Response::new(SchemaResult { schema }))
    }

    async fn handshake(
        &self,
        request: Request<Streaming<HandshakeRequest>>,
    ) -> CallResult<Self::HandshakeStream> {
        self.0.handshake(request).await
    }

    async fn list_flights(
        &self,
        request: Request<Criteria>,
    ) -> CallResult<Self::ListFlightsStream> {
        self.0.list_flights(request).await
    }

    async fn get_flight_info(&self, request: Request<FlightDescriptor>) -> CallResult<FlightInfo> {
        self.0.get_flight_info(request).await
    }

    async fn poll_flight_info(&self, request: Request<FlightDescriptor>) -> CallResult<PollInfo> {
        self.0.poll_flight_info(request).await
    }

    async fn do_get(&self, request: Request<Ticket>) -> CallResult<Self::DoGetStream> {
        self.0.do_get(request).await
    }

    async fn do_put(
        &self,
        request: Request<Streaming<FlightData>>,
    ) -> CallResult<Self::DoPutStream> {
        self.0.do_put(request).await
    }

    async fn do_exchange(
        &self,
        request: Request<Streaming<FlightData>>,
    ) -> CallResult<Self::DoExchangeStream> {
        self.0.do_exchange(request).await
    }

    async fn do_action(&self, request: Request<Action>) -> CallResult<Self::DoActionStream> {
        self.0.do_action(request).await
    }

    async fn list_actions(&self, request: Request<Empty>) -> CallResult<Self::ListActionsStream> {
        self.0.list_actions(request).await
    }
}

/// Returns the statement of a command; `None` for other commands, such as those for metadata.
fn statement_of(descriptor: &FlightDescriptor) -> Result<Option<Handle>, Error> {
    let command = Any::decode(descriptor.cmd.clone()).ok().and_then(|any| any.try_into().ok());
    Ok(match command.ok_or_else(|| Error::of("08P01", "malformed Flight SQL command"))? {
        Command::CommandStatementQuery(query) => {
            Some(Handle::new(query.query, query.transaction_id))
        }
        Command::CommandPreparedStatementQuery(query) => {
            Some(Handle::read(&query.prepared_statement_handle)?)
        }
        _ => None,
    })
}
