//! Splits `INSERT … VALUES` into a short template and its values, without tokens or a syntax tree for the rows.
//!
//! ```text
//! INSERT INTO m VALUES (now() - interval '1 s', 'a', 1), (now() - interval '2 s', 'b', $1), (now(), 'c', 3)
//!
//! template  INSERT INTO m VALUES (now(), NULL, NULL), (now() - ($1::interval), DEFAULT, $2)
//! groups    column 0   now(): row 2              now() - ($1::interval): rows 0 and 1, with '1 s' and '2 s'
//!           column 1   literals: rows 0 to 2
//!           column 2   literals: rows 0 and 2    $2: row 1, with the statement's $1
//! ```
//!
//! The cells of a column that differ only in their literals and parameters form a group. The n-th row of the template has the
//! n-th group of each column, or else DEFAULT. Statements with other values or more rows thus have the same template.
//!
//! The scanner knows only the common tokens and checks no grammar: the parser does that for the template.

mod scanner;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, ops::Range};

use self::scanner::{CellPattern, ListScanner, SLOT_MARK};
use crate::pg_types::pg_type::PgType;

/// Greatest length of a statement that is split.
const STATEMENT_BYTES_MAX: usize = 4 << 20;
/// Greatest length of a template. Caches keep their syntax trees.
const TEMPLATE_BYTES_MAX: usize = 8 << 10;
/// Greatest number of rows, which all become one batch.
const ROWS_MAX: usize = 65_536;
/// Greatest number of groups in a column.
const GROUPS_MAX: usize = 16;

/// The rows of an INSERT, by columns.
#[derive(Debug)]
pub struct ValueList {
    /// The statement without its values.
    pub template: TemplateText,
    /// Number of rows.
    pub rows: usize,
    /// Groups of each listed column.
    pub columns: Vec<Vec<CellGroup>>,
}

/// An INSERT with parameters in place of the literals in its rows.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TemplateText {
    /// SQL text.
    pub text: String,
    /// Types of its parameters; `None` where their use decides. Those after the rows keep the numbers that they have in the
    /// statement, and come first.
    pub parameters: Vec<Option<PgType>>,
}

/// Cells of one column that differ only in their slots.
#[derive(Debug)]
pub struct CellGroup {
    /// Numbers of their rows, in ascending order.
    pub rows: Vec<u32>,
    /// Slots of the first cell, then those of the second, and so on.
    pub slots: Vec<ValueSlot>,
    /// Parameters of the template that stand for the slots of a cell.
    pub parameters: Range<usize>,
    pattern: CellPattern,
}

/// Kind of a cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CellKind {
    /// A literal alone, which is the cell's only slot. The template has NULL for it.
    Literal,
    /// Any other expression.
    #[default]
    Expression,
    /// The word DEFAULT.
    Default,
}

/// A literal or parameter in a cell. Ranges are bytes of the statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueSlot {
    /// NULL.
    Null,
    /// TRUE or FALSE.
    Boolean(bool),
    /// A number, with its sign if it is the whole cell.
    Number(Range<u32>),
    /// The inside of a quoted literal.
    Quoted(Range<u32>),
    /// Parameter of the statement, counted from 0.
    Parameter(u16),
}

impl ValueList {
    /// Splits an INSERT, or the one in a PREPARE if `is_prepare`. `types` are the known types of its parameters. Returns `None`
    /// for other statements, and for those that the parser has to read as a whole.
    #[must_use]
    pub fn scan(sql: &str, types: &[Option<PgType>], is_prepare: bool) -> Option<Self> {
        if sql.len() > STATEMENT_BYTES_MAX {
            return None;
        }
        let mut scanner = ListScanner::new(sql, types);
        let head = scanner.read_head(is_prepare)?;
        let (mut columns, mut rows) = (Vec::new(), 0);
        while rows == 0 || scanner.take_byte(b',') {
            (rows < ROWS_MAX).then(|| read_row(&mut scanner, rows as u32, &mut columns))??;
            rows += 1;
        }
        let tail = scanner.read_tail()?;
        let parameters = types.get(..highest_parameter(tail)?)?.to_vec();
        if parameters.contains(&None) {
            return None;
        }
        let mut template = TemplateText { text: head.to_owned(), parameters };
        template.add_rows(&mut columns);
        template.text.push_str(tail);
        (template.text.len() <= TEMPLATE_BYTES_MAX).then_some(Self { template, rows, columns })
    }

    /// Returns the memory of the list in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let groups = self.columns.iter().flatten().map(|group| {
            group.rows.capacity() * size_of::<u32>()
                + group.slots.capacity() * size_of::<ValueSlot>()
        });
        groups.sum()
    }
}

impl TemplateText {
    /// Writes a cell for each group, and gives the group its parameters.
    fn add_rows(&mut self, columns: &mut [Vec<CellGroup>]) {
        for groups in columns.iter_mut() {
            groups.sort_by(|one, other| one.pattern.compare(&other.pattern));
        }
        for row in 0..columns.iter().map(Vec::len).max().unwrap_or(0) {
            self.text.push_str(if row == 0 { " (" } else { ", (" });
            for (number, groups) in columns.iter_mut().enumerate() {
                self.text.push_str(if number == 0 { "" } else { ", " });
                match groups.get_mut(row) {
                    Some(group) => group.parameters = self.add_cell(&group.pattern),
                    None => self.text.push_str("DEFAULT"),
                }
            }
            self.text.push(')');
        }
    }

    fn add_cell(&mut self, pattern: &CellPattern) -> Range<usize> {
        let first = self.parameters.len();
        for (slot, piece) in pattern.text.split(SLOT_MARK).enumerate() {
            if slot > 0 {
                // The blank keeps a word before the parameter apart from it.
                self.text.push_str(&format!(" ${}", first + slot));
            }
            self.text.push_str(piece);
        }
        self.parameters.extend(&pattern.types);
        first..self.parameters.len()
    }
}

impl CellGroup {
    /// Returns the kind of the cells.
    #[must_use]
    pub const fn kind(&self) -> CellKind {
        self.pattern.kind
    }

    /// Returns for each cell the slot for which one of [`CellGroup::parameters`] stands. All are of one variant.
    pub fn slots_of(&self, parameter: usize) -> impl ExactSizeIterator<Item = &ValueSlot> + Clone {
        self.slots.iter().skip(parameter - self.parameters.start).step_by(self.parameters.len())
    }
}

impl ValueSlot {
    /// Returns the text of a literal in the statement `sql`; `None` for NULL and for a parameter.
    #[must_use]
    pub fn text<'a>(&self, sql: &'a str) -> Option<Cow<'a, str>> {
        let part = |range: &Range<u32>| {
            sql.get(range.start as usize..range.end as usize).expect("the slot is of this text")
        };
        Some(match self {
            Self::Null | Self::Parameter(_) => return None,
            Self::Boolean(value) => Cow::Borrowed(if *value { "true" } else { "false" }),
            Self::Quoted(range) if part(range).contains('\'') => {
                Cow::Owned(part(range).replace("''", "'"))
            }
            Self::Number(range) | Self::Quoted(range) => Cow::Borrowed(part(range)),
        })
    }
}

/// Reads a row in parentheses, and adds its cells to their groups. The first row determines the number of columns.
fn read_row(
    scanner: &mut ListScanner<'_>,
    row: u32,
    columns: &mut Vec<Vec<CellGroup>>,
) -> Option<()> {
    let mut width = 0;
    while scanner.take_byte(if width == 0 { b'(' } else { b',' }) {
        scanner.read_cell()?;
        if row == 0 && width < TEMPLATE_BYTES_MAX {
            columns.push(Vec::new());
        }
        let groups = columns.get_mut(width)?;
        let known = groups.iter().position(|group| group.pattern == scanner.pattern);
        let number = known.unwrap_or(groups.len());
        if known.is_none() && number < GROUPS_MAX {
            let pattern = scanner.pattern.clone();
            groups.push(CellGroup {
                rows: Vec::new(),
                slots: Vec::new(),
                parameters: 0..0,
                pattern,
            });
        }
        let group = groups.get_mut(number)?;
        group.rows.push(row);
        group.slots.append(&mut scanner.slots);
        width += 1;
    }
    (width > 0 && width == columns.len() && scanner.take_byte(b')')).then_some(())
}

/// Returns the highest number that follows a dollar sign, or 0; `None` if something else follows one.
fn highest_parameter(text: &str) -> Option<usize> {
    text.split('$').skip(1).try_fold(0, |highest: usize, rest| {
        let digits = rest.split(|character: char| !character.is_ascii_digit()).next()?;
        Some(highest.max(digits.parse().ok()?))
    })
}
