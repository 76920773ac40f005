//! The SQL texts in the definitions of relations and routines, which must follow a renamed type, label or routine.

use std::sync::Arc;

use hypertide_proto::{
    ids::TableId,
    schema::{ColumnReference, Generated, RowExpression},
};
use serde::{Deserialize, Serialize};

use super::{RelationIndexes, TypeKind, UserType};
use crate::catalog::{Catalog, Reject, Routine, Table, View, apply::Step};

/// A text in the definition of a relation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredText {
    /// The relation, routine or domain.
    pub relation: TableId,
    /// The part of its definition.
    pub place: TextPlace,
    /// The text. A default and a query list no columns.
    pub content: RowExpression,
}

/// A part of a relation's definition that has texts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TextPlace {
    /// The query of a view of any kind.
    Query,
    /// The index of this name, with its key.
    Index(String),
    /// The check of this name.
    Check(String),
    /// The default of the column of this name, or without a name that of a domain.
    Default(String),
    /// The expression of the generated column of this name.
    Generated(String),
    /// The standard body of a routine.
    RoutineBody,
    /// The default of a routine's parameter at this position.
    ParameterDefault(usize),
    /// The condition of the trigger of this name.
    Trigger(String),
    /// The conditions of the policy of this name.
    Policy(String),
}

/// A text with another one of the same meaning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TextReplacement {
    /// The text to replace.
    pub old: StoredText,
    /// The new text.
    pub new: String,
}

/// Copies of the rows that define a relation.
struct DefiningRows {
    table: Option<Table>,
    view: Option<View>,
    user_type: Option<UserType>,
    routine: Option<Routine>,
    indexes: Option<RelationIndexes>,
}

impl Catalog {
    /// Returns the distinct texts of a relation.
    #[must_use]
    pub fn stored_texts(&self, relation: TableId) -> Vec<StoredText> {
        let mut texts = Vec::new();
        self.defining_rows(relation).visit_texts(|place, text, columns| {
            let content = RowExpression { text: text.clone(), columns: columns.to_vec() };
            let stored = StoredText { relation, place, content };
            if !texts.contains(&stored) {
                texts.push(stored);
            }
        });
        texts
    }

    /// Replaces all of the texts, or none. Tables keep their versions, since their rules stay the same.
    pub(super) fn replace_texts(
        &mut self,
        texts: &[TextReplacement],
        step: &mut Step,
    ) -> Result<(), Reject> {
        for TextReplacement { old, .. } in texts {
            if let Some(own) = self.user_type(old.relation)
                && !self.stored_texts(own.id).contains(old)
            {
                return Err(own.changed_concurrently());
            }
            if let Some(relation) = self.relation(old.relation)
                && !self.stored_texts(old.relation).contains(old)
            {
                return Err(Reject::ChangedConcurrently(relation.name().to_owned()));
            }
        }
        for TextReplacement { old, new } in texts {
            let mut rows = self.defining_rows(old.relation);
            rows.visit_texts(|place, text, _| {
                if place == old.place && *text == old.content.text {
                    text.clone_from(new);
                }
            });
            rows.table.into_iter().for_each(|table| self.put_table(table, step));
            rows.user_type.into_iter().for_each(|row| self.put_user_type(row, step));
            rows.view.into_iter().for_each(|view| self.put_view(view, step));
            rows.routine.into_iter().for_each(|routine| self.put_routine(routine, step));
            rows.indexes.into_iter().for_each(|row| self.put_indexes(old.relation, row, step));
        }
        Ok(())
    }

    fn defining_rows(&self, id: TableId) -> DefiningRows {
        DefiningRows {
            table: self.tables.get(&id).cloned(),
            view: self.views.get(&id).cloned(),
            user_type: self.types.get(&id).filter(|own| own.domain().is_some()).cloned(),
            routine: self.routines.get(&id).cloned(),
            indexes: self.indexes.get(&id).cloned(),
        }
    }
}

impl DefiningRows {
    fn visit_texts(&mut self, mut visit: impl FnMut(TextPlace, &mut String, &[ColumnReference])) {
        for index in self.indexes.iter_mut().flat_map(|row| row.definitions.values_mut()) {
            let place = TextPlace::Index(index.name.clone());
            index
                .expressions_mut()
                .for_each(|one| visit(place.clone(), &mut one.text, &one.columns));
        }
        if let Some(routine) = &mut self.routine {
            let definition = Arc::make_mut(&mut routine.definition);
            if definition.has_standard_body {
                visit(TextPlace::RoutineBody, &mut definition.body, &[]);
            }
            for (at, parameter) in definition.parameters.iter_mut().enumerate() {
                if let Some(text) = &mut parameter.default {
                    visit(TextPlace::ParameterDefault(at), text, &[]);
                }
            }
        }
        if let Some(UserType { kind: TypeKind::Domain(domain), .. }) = &mut self.user_type {
            for check in &mut domain.checks {
                visit(TextPlace::Check(check.name.clone()), &mut check.condition, &[]);
            }
            if let Some(text) = &mut domain.default {
                visit(TextPlace::Default(String::new()), text, &[]);
            }
        }
        if let Some(view) = &mut self.view {
            visit(TextPlace::Query, &mut view.query.text, &[]);
        }
        let Some(table) = &mut self.table else { return };
        if let Some(materialized) = &mut table.materialized {
            visit(TextPlace::Query, &mut materialized.query.text, &[]);
        }
        for trigger in &mut table.triggers {
            if let Some(RowExpression { text, columns }) = &mut trigger.rule.condition {
                visit(TextPlace::Trigger(trigger.name.clone()), text, columns);
            }
        }
        for (name, policy) in &mut table.security.policies {
            for condition in policy.using.iter_mut().chain(&mut policy.check) {
                let RowExpression { text, columns } = &mut condition.expression;
                visit(TextPlace::Policy(name.clone()), text, columns);
            }
        }
        for key in &mut table.columns.keys {
            let place = TextPlace::Index(key.name.clone());
            key.expressions_mut().for_each(|one| visit(place.clone(), &mut one.text, &one.columns));
        }
        for check in &mut table.columns.checks {
            let RowExpression { text, columns } = &mut check.condition;
            visit(TextPlace::Check(check.name.clone()), text, columns);
        }
        for column in &mut table.columns.columns {
            if let Some(text) = &mut column.default {
                visit(TextPlace::Default(column.name.clone()), text, &[]);
            }
            if let Some(Generated::Stored(RowExpression { text, columns })) = &mut column.generated
            {
                visit(TextPlace::Generated(column.name.clone()), text, columns);
            }
        }
    }
}
