//! `DELETE FROM view WHERE …` on a continuous aggregate.

use datafusion::common::ScalarValue;
use hypertide_meta::{Image, catalog::Reject};
use hypertide_proto::ids::TableId;
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::parser::{changed_table, parse_expression};
use hypertide_system_catalog::{search_path::SearchPath, view_query::parse_query};
use sqlparser::ast::{
    BinaryOperator, Expr, FromTable, Query, SelectItem, SetExpr, Statement as Ast,
};

use crate::{
    Reply, Session,
    caggs::history::delete_history,
    session::{resolve_table::find_relation, write_id::IdentifiedWrites},
    statements::transaction::AtomicStatement,
};

/// A DELETE of the history of a continuous aggregate.
pub(super) struct CaggDelete {
    view: TableId,
    store: TableId,
    /// `SELECT condition FROM view`.
    pub(super) query: Query,
}

impl CaggDelete {
    /// Recognizes the statement; `None` for all others, and without WHERE.
    pub(super) fn of(
        ast: &Ast,
        image: &Image,
        path: &SearchPath,
    ) -> Result<Option<Box<Self>>, Error> {
        let Ast::Delete(delete) = ast else { return Ok(None) };
        let relation = changed_table(ast).and_then(|name| find_relation(image, name, path).ok());
        let found = relation.and_then(|relation| image.catalog.cagg(relation.id()));
        let Some((found, condition)) = found.zip(delete.selection.as_ref()) else {
            return Ok(None);
        };
        if delete.using.is_some()
            || delete.returning.is_some()
            || delete.limit.is_some()
            || !delete.order_by.is_empty()
        {
            return Err(Error::unsupported(
                "a clause other than WHERE in a DELETE on a continuous aggregate",
            ));
        }
        let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
        let mut query = parse_query("SELECT 1")?;
        let SetExpr::Select(select) = query.body.as_mut() else {
            unreachable!("it is a plain SELECT")
        };
        // AND makes the binder ask for a boolean, as WHERE would.
        select.projection = vec![SelectItem::UnnamedExpr(Expr::BinaryOp {
            left: Box::new(condition.clone()),
            op: BinaryOperator::And,
            right: Box::new(parse_expression("true")?),
        })];
        select.from.clone_from(from);
        Ok(Some(Box::new(Self { view: found.view.id, store: found.cagg.store, query })))
    }

    /// Runs the statement as one transaction, or as a part of the open one.
    pub(super) async fn run(
        &self,
        session: &mut Session,
        values: &[ScalarValue],
        identified: Option<IdentifiedWrites>,
    ) -> Result<Reply, Error> {
        let mut attempts = 0;
        loop {
            let statement = AtomicStatement::begin(session, true);
            let result = self.run_once(session, values, identified.clone()).await;
            if let Some(count) = statement.end_attempt(session, result, &mut attempts).await? {
                return Ok(Reply::Done(format!("DELETE {count}")));
            }
        }
    }

    async fn run_once(
        &self,
        session: &mut Session,
        values: &[ScalarValue],
        identified: Option<IdentifiedWrites>,
    ) -> Result<u64, Error> {
        let frame = session.frame().await?;
        let view = frame
            .snapshot
            .image
            .catalog
            .relation(self.view)
            .ok_or(Reject::UnknownTable(self.view))?;
        frame.rights.check(Right::Delete, view.into())?;
        let (writer, count) = delete_history(session, self.store, &self.query, values).await?;
        session.end_write(writer, count, identified).await
    }
}
