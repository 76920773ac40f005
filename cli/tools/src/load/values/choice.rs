//! A decision that holds for a whole column, such as its decimal mark. Each value can only exclude alternatives.

/// The reason why a value cannot be read. The texts continue a sentence that starts with the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ValueFault {
    /// Later values may still decide.
    Ambiguous(&'static str),
    Invalid(String),
}

/// The alternatives of one decision.
pub(crate) trait Alternative: Copy + PartialEq + 'static {
    /// At most eight.
    const ALL: &'static [Self];
    /// Text for [`ValueFault::Ambiguous`].
    const AMBIGUITY: &'static str;
    /// The option that decides.
    const OPTION: &'static str;

    fn describe(self) -> &'static str;
}

/// The alternatives that fit all values so far; at least one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Choice<T> {
    /// A bit for each of `T::ALL`.
    excluded: u8,
    /// The only one that is left.
    pub(crate) decided: Option<T>,
}

impl<T: Alternative> Choice<T> {
    pub(crate) fn new(given: Option<T>) -> Self {
        let mut choice = Self { excluded: 0, decided: None };
        choice.prefer(given);
        choice
    }

    fn remaining(self) -> impl Iterator<Item = (usize, T)> {
        T::ALL.iter().copied().enumerate().filter(move |(bit, _)| self.excluded & (1 << bit) == 0)
    }

    /// Decides for an alternative, unless a value has excluded it.
    pub(crate) fn prefer(&mut self, wanted: Option<T>) {
        if let Some((bit, _)) = self.remaining().find(|(_, one)| Some(*one) == wanted) {
            *self = Self { excluded: !(1 << bit), decided: wanted };
        }
    }

    /// Reads a value by each remaining alternative, and excludes those that fail. Returns `None` if no alternative at all
    /// can read it.
    pub(crate) fn read<V: PartialEq>(
        &mut self,
        parse: impl Fn(T) -> Option<V>,
    ) -> Result<Option<V>, ValueFault> {
        let mut excluded = self.excluded;
        let mut found = None;
        let mut is_ambiguous = false;
        for (bit, alternative) in self.remaining() {
            match (parse(alternative), &found) {
                (None, _) => excluded |= 1 << bit,
                (Some(value), Some(earlier)) => is_ambiguous |= value != *earlier,
                (value, None) => found = value,
            }
        }
        if found.is_none() {
            let Some(other) = T::ALL.iter().find(|one| parse(**one).is_some()) else {
                return Ok(None);
            };
            let column: Vec<_> = self.remaining().map(|(_, one)| one.describe()).collect();
            return Err(ValueFault::Invalid(format!(
                "has {}, but the column is read with {}; see {}",
                other.describe(),
                column.join(" or "),
                T::OPTION
            )));
        }
        if excluded != self.excluded {
            self.excluded = excluded;
            let mut remaining = self.remaining().map(|(_, one)| one);
            self.decided = remaining.next().filter(|_| remaining.next().is_none());
        }
        if is_ambiguous { Err(ValueFault::Ambiguous(T::AMBIGUITY)) } else { Ok(found) }
    }
}
