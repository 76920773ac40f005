//! The memory that decoding one body may take.

use std::cell::Cell;

use crate::{BodyError, IngestLimits};

/// An account that decoders charge before they allocate. It holds less than 4 GiB, so that positions fit `u32`.
pub(crate) struct MemoryBudget {
    limit: usize,
    left: Cell<usize>,
}

/// A charge for transient memory; dropping it returns the bytes.
pub(crate) struct MemoryLoan<'a> {
    budget: &'a MemoryBudget,
    bytes: usize,
}

impl MemoryBudget {
    pub(crate) fn new(limits: &IngestLimits) -> Self {
        let limit = limits.decoded_bytes.min(u32::MAX as usize);
        Self { limit, left: Cell::new(limit) }
    }

    pub(crate) fn charge(&self, bytes: usize) -> Result<(), BodyError> {
        let left = self.left.get().checked_sub(bytes).ok_or_else(|| {
            BodyError::TooLarge(format!(
                "the decoded body needs more than {} bytes; send smaller batches or raise memory-mib",
                self.limit
            ))
        })?;
        self.left.set(left);
        Ok(())
    }

    pub(crate) fn lend(&self, bytes: usize) -> Result<MemoryLoan<'_>, BodyError> {
        self.charge(bytes)?;
        Ok(MemoryLoan { budget: self, bytes })
    }

    #[inline]
    pub(crate) fn reserve<T>(&self, list: &mut Vec<T>, more: usize) -> Result<(), BodyError> {
        if list.capacity() - list.len() < more {
            list.reserve_exact(self.grow(list.len(), list.capacity(), more, size_of::<T>())?);
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn reserve_text(&self, text: &mut String, more: usize) -> Result<(), BodyError> {
        if text.capacity() - text.len() < more {
            text.reserve_exact(self.grow(text.len(), text.capacity(), more, 1)?);
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn push<T>(&self, list: &mut Vec<T>, item: T) -> Result<(), BodyError> {
        self.reserve(list, 1).map(|()| list.push(item))
    }

    #[inline]
    pub(crate) fn push_text(&self, text: &mut String, more: &str) -> Result<(), BodyError> {
        self.reserve_text(text, more.len()).map(|()| text.push_str(more))
    }

    /// Charges for a larger buffer and returns its number of free elements. Near the limit, buffers less than double.
    #[cold]
    fn grow(
        &self,
        len: usize,
        capacity: usize,
        more: usize,
        size: usize,
    ) -> Result<usize, BodyError> {
        let step = capacity.min(self.left.get() / 4 / size).max(capacity / 16);
        let added = step.max(len + more - capacity);
        self.charge(added.saturating_mul(size))?;
        Ok(capacity + added - len)
    }
}

impl Drop for MemoryLoan<'_> {
    fn drop(&mut self) {
        self.budget.left.set(self.budget.left.get() + self.bytes);
    }
}

pub(crate) fn list_bytes<T>(list: &Vec<T>) -> usize {
    list.capacity() * size_of::<T>()
}
