//! Chooses the policies that apply to a role, and tests written rows against them.
//!
//! The binder filters the rows that a statement reads. No compiled INSERT and no group of changes takes a table whose policies apply.

use arrow::{array::AsArray, record_batch::RecordBatch};
use hypertide_meta::catalog::{RowPolicy, Table};
use hypertide_proto::row_security::PolicyCommand;
use hypertide_runtime::{Error, access::Rights};
use hypertide_sql::{
    binder::{
        schema::VisibleRows,
        statement::{Action, Arbiter, BoundChange, RowRule},
    },
    parser::{limits::check_expressions, parse_expression, select_of},
};
use hypertide_system_catalog::view_query::policy_text::current_condition;

use super::{
    Frame,
    compiled::rows_query::RowsQuery,
    plan_query,
    routines::lock,
    statement_cache::table_parts::{LinkedPart, TablePart},
};

/// Setting that turns the use of a policy into an error.
pub(super) const ROW_SECURITY: &str = "row_security";

/// The facts about the running change that decide which policies its rows must pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct PolicyNeeds {
    /// True if it uses values of the table, so that the role must also be able to see its rows.
    reads_rows: bool,
    is_merge: bool,
}

/// A condition that a row must satisfy: that of a restrictive policy, or one for all permissive policies.
#[derive(PartialEq)]
struct PolicyRequirement<'a> {
    policy: Option<&'a str>,
    text: String,
}

/// A version of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum RowAge {
    Existing,
    New,
}

/// The facts that choose the policies for some written rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PolicyCheck {
    command: PolicyCommand,
    age: RowAge,
    needs: PolicyNeeds,
}

/// A query with a column for each requirement, and the names of the restrictive ones.
struct CompiledPolicies {
    query: RowsQuery,
    names: Vec<Option<String>>,
}

impl Frame {
    /// Returns the context for work that needs all rows of the role's own tables.
    pub(crate) fn without_forced_policies(&self) -> Self {
        let mut frame = self.clone();
        frame.rights = self.rights.without_force().into();
        frame
    }

    /// Returns the context for a query that is stored, not run.
    pub(crate) fn for_definition(&self) -> Self {
        let mut frame = self.without_forced_policies();
        frame.is_for_definition = true;
        frame
    }

    /// Returns the existing rows that the policies of all these commands allow to a role; `None` if it obeys none.
    pub(super) fn visible_rows(
        &self,
        rights: &Rights,
        table: &Table,
        commands: &[PolicyCommand],
    ) -> Result<Option<VisibleRows>, Error> {
        let required = self.list_requirements(rights, table, commands, RowAge::Existing)?;
        if required.is_empty() {
            return Ok(None);
        }
        let condition = parse_expression(
            &Vec::from_iter(required.into_iter().map(|own| own.text)).join(" AND "),
        )?;
        let expressions = check_expressions(&select_of(std::slice::from_ref(&condition))?)?;
        Ok(Some(VisibleRows { table: table.name.clone(), condition, expressions }))
    }

    /// Notes the part of the statement that changes rows next.
    pub(crate) fn note_policy_needs(&self, change: &BoundChange) {
        let names_key = matches!(&change.action, Action::Insert(own) if own.conflict.iter().any(|own| own.arbiter != Arbiter::Any));
        *lock(&self.link.policy_needs) = PolicyNeeds {
            reads_rows: change.reads_rows || names_key,
            is_merge: matches!(change.action, Action::Merge(_)),
        };
    }

    /// Refuses new rows, or new versions of rows, that the policies do not allow.
    pub(crate) async fn check_new_rows(
        &self,
        table: &Table,
        command: PolicyCommand,
        rows: &RecordBatch,
    ) -> Result<(), Error> {
        self.check_policies(table, command, RowAge::New, rows).await
    }

    /// Refuses existing rows that ON CONFLICT may not update.
    pub(crate) async fn check_conflicting_rows(
        &self,
        table: &Table,
        rows: &RecordBatch,
    ) -> Result<(), Error> {
        self.check_policies(table, PolicyCommand::Update, RowAge::Existing, rows).await
    }

    /// Refuses existing rows that a MERGE may not change. Other statements skip them.
    pub(crate) async fn check_merged_rows(
        &self,
        table: &Table,
        command: PolicyCommand,
        rows: &RecordBatch,
    ) -> Result<(), Error> {
        let is_merge = lock(&self.link.policy_needs).is_merge;
        if is_merge {
            self.check_policies(table, command, RowAge::Existing, rows).await
        } else {
            Ok(())
        }
    }

    async fn check_policies(
        &self,
        table: &Table,
        command: PolicyCommand,
        age: RowAge,
        rows: &RecordBatch,
    ) -> Result<(), Error> {
        if !table.security.is_enabled
            || self.is_for_constraint
            || rows.num_rows() == 0
            || self.rights.row_security(table).is_none()
        {
            return Ok(());
        }
        let check = PolicyCheck { command, age, needs: *lock(&self.link.policy_needs) };
        let compile = |own: Self| async move { own.compile_policies(table, check).await };
        let linking =
            self.link_part(table, TablePart::Policies(check), |own| Box::pin(compile(own)));
        let LinkedPart { value: policies, slots } = Box::pin(linking).await?;
        let rows = rows.project(&Vec::from_iter(0..table.columns.columns.len()))?;
        let results = policies.query.run(self, &slots, &rows).await?;
        let passed = |at| {
            results.iter().map(|batch| batch.column(at).as_boolean().true_count()).sum::<usize>()
        };
        let mut names = policies.names.iter().enumerate();
        let Some((_, failed)) = names.find(|(at, _)| passed(*at) < rows.num_rows()) else {
            return Ok(());
        };
        let row = if check.needs.is_merge && age == RowAge::Existing { "target" } else { "new" };
        let policy = failed.as_ref().map_or_else(String::new, |name| format!(" \"{name}\""));
        let clause = if age == RowAge::Existing { " (USING expression)" } else { "" };
        Err(Error::of(
            "42501",
            format!(
                "{row} row violates row-level security policy{policy}{clause} for table \"{}\"",
                table.name
            ),
        ))
    }

    async fn compile_policies(
        &self,
        table: &Table,
        PolicyCheck { command, age, needs }: PolicyCheck,
    ) -> Result<CompiledPolicies, Error> {
        let must_see = needs.reads_rows && !(needs.is_merge && command == PolicyCommand::Insert);
        let mut commands = vec![command];
        commands.extend(must_see.then_some(PolicyCommand::Select));
        let required = self.list_requirements(&self.rights, table, &commands, age)?;
        let rules = required.iter().map(|own| parse_expression(&own.text).map(RowRule::Policy));
        let rules = rules.collect::<Result<_, _>>()?;
        let bound = plan_query::bind_row_rules(&self.for_stored_text(), table, rules).await?;
        let names = required.iter().map(|own| own.policy.map(str::to_owned)).collect();
        Ok(CompiledPolicies { query: RowsQuery::new(self, bound).await?, names })
    }

    /// Returns the distinct requirements of the commands; none if the role obeys no policies of the table.
    fn list_requirements<'a>(
        &self,
        rights: &'a Rights,
        table: &'a Table,
        commands: &[PolicyCommand],
        age: RowAge,
    ) -> Result<Vec<PolicyRequirement<'a>>, Error> {
        let Some(security) = rights.row_security(table) else { return Ok(Vec::new()) };
        if !self.facts.settings.on(ROW_SECURITY) && !self.is_for_definition {
            return Err(affected_by_policies(table));
        }
        let catalog = &self.snapshot.defining().catalog;
        let mut required = Vec::new();
        for &command in commands {
            let applies = |own: &RowPolicy| {
                [PolicyCommand::All, command].contains(&own.command)
                    && (own.roles.is_empty()
                        || own.roles.iter().any(|role| rights.inherits_from(role)))
            };
            let (mut permitting, mut restricting) = (Vec::new(), Vec::new());
            for (name, policy) in security.policies.iter().filter(|(_, own)| applies(own)) {
                let check = policy
                    .check
                    .as_ref()
                    .filter(|_| age == RowAge::New && command != PolicyCommand::Select);
                let Some(condition) = check.or(policy.using.as_ref()) else { continue };
                if !catalog.has_inputs_of(table, condition) {
                    return Err(Error::of(
                        "40001",
                        format!("policy \"{name}\" reads objects that are newer than the snapshot"),
                    ));
                }
                let text = format!("({})", current_condition(catalog, table, condition));
                match policy.is_permissive {
                    true => permitting.push(text),
                    false => restricting.push(PolicyRequirement { policy: Some(name), text }),
                }
            }
            let text = if permitting.is_empty() {
                "false".to_owned()
            } else {
                format!("({})", permitting.join(" OR "))
            };
            restricting.insert(0, PolicyRequirement { policy: None, text });
            restricting.retain(|own| !required.contains(own));
            required.append(&mut restricting);
        }
        Ok(required)
    }
}

/// Returns the error for work that must not leave out rows.
pub(super) fn affected_by_policies(table: &Table) -> Error {
    Error::of(
        "42501",
        format!(
            "query would be affected by row-level security policy for table \"{}\"",
            table.name
        ),
    )
}
