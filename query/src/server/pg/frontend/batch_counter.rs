//! Numbers the batches of a client: executions of one prepared statement with no other message between them.

use super::Frontend;

#[derive(Debug, Default)]
pub(super) struct BatchCounter {
    /// The batch of the last message.
    pub(super) number: u64,
    /// The statement that it executes in the unnamed portal.
    statement: Option<String>,
}

impl BatchCounter {
    pub(super) fn note(&mut self, message: &Frontend) {
        let statement = match message {
            Frontend::Bind(bind) if bind.portal.is_empty() => Some(&bind.statement),
            Frontend::Execute { portal, .. } if portal.is_empty() => self.statement.as_ref(),
            Frontend::Describe(_) => return,
            _ => None,
        };
        if statement.is_none() || statement != self.statement.as_ref() {
            self.statement = statement.cloned();
            self.number += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Bind, *};

    fn bind(statement: &str) -> Frontend {
        Frontend::Bind(Box::new(Bind {
            portal: String::new(),
            statement: statement.to_owned(),
            formats: Vec::new(),
            values: Vec::new(),
            results: Vec::new(),
        }))
    }

    #[test]
    fn any_other_message_ends_a_batch() {
        let execute = |portal: &str| Frontend::Execute { portal: portal.to_owned(), rows: 0 };
        for other in [Frontend::Sync, Frontend::Flush, bind("b"), execute("p")] {
            let mut counter = BatchCounter::default();
            let numbers = [bind("a"), execute(""), bind("a"), other, bind("a")].map(|message| {
                counter.note(&message);
                counter.number
            });
            assert_eq!(numbers, [1, 1, 1, 2, 3]);
        }
    }
}
