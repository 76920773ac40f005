//! Finds the rows of a file that violate a constraint of their table, such as a second row with the same key.
//!
//! Only the server knows all constraints. So a refused file is loaded in halves, and each refused half in halves again,
//! until the refused parts are single rows. For `d` rejected rows of `n` this takes about `2 d log(n / d)` statements.

use std::ops::Range;

/// Search for the rejected rows of a refused file.
#[derive(Debug)]
pub(super) struct RejectedRows {
    /// Parts that were not tried yet, the first rows last.
    untried: Vec<Range<usize>>,
    found: Vec<usize>,
}

impl RejectedRows {
    /// Starts the search in rows that the table has refused together.
    pub(super) fn among(rows: usize) -> Self {
        let mut search = Self { untried: Vec::new(), found: Vec::new() };
        search.refused(0..rows);
        search
    }

    /// Returns the next part to load. After a refusal, [`RejectedRows::refused`] must follow.
    pub(super) fn next_part(&mut self) -> Option<Range<usize>> {
        self.untried.pop()
    }

    /// Notes that the table has refused a part.
    pub(super) fn refused(&mut self, part: Range<usize>) {
        match part.len() {
            0 => {}
            1 => self.found.push(part.start),
            rows => {
                let middle = part.start + rows / 2;
                self.untried.extend([middle..part.end, part.start..middle]);
            }
        }
    }

    /// Returns the positions of the rejected rows, in ascending order.
    pub(super) fn found(self) -> Vec<usize> {
        self.found
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Loads rows into a table with a unique key, as the restore does. Returns the rejected rows and the number of
    /// statements.
    fn load(keys: &[u32]) -> (Vec<usize>, usize) {
        let (mut table, mut statements) = (BTreeSet::new(), 0);
        let mut search = RejectedRows::among(keys.len());
        while let Some(part) = search.next_part() {
            statements += 1;
            let mut after = table.clone();
            if keys[part.clone()].iter().all(|key| after.insert(*key)) {
                table = after;
            } else {
                search.refused(part);
            }
        }
        (search.found(), statements)
    }

    #[test]
    fn each_key_is_loaded_once_and_the_other_rows_are_found() {
        assert_eq!(load(&[]), (vec![], 0));
        assert_eq!(load(&[1, 1]), (vec![1], 2));
        assert_eq!(load(&[1, 2, 1, 3, 2, 2, 4]).0, [2, 4, 5]);
        assert_eq!(load(&[7; 9]).0, [1, 2, 3, 4, 5, 6, 7, 8]);
        let mut keys: Vec<u32> = (0..20_000).collect();
        (keys[15_000], keys[19_999]) = (5, 15_001);
        let (found, statements) = load(&keys);
        assert_eq!(found, [15_000, 19_999]);
        assert!(statements < 64, "{statements}");
    }
}
