//! One copy of each schema for all decoded batches. A schema can take more memory than the rows of a small part.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock, Mutex, PoisonError, Weak},
};

use arrow::datatypes::{Schema, SchemaRef};

/// The schemas by the hashes of their messages.
static SCHEMAS: LazyLock<Mutex<HashMap<u128, Weak<Schema>>>> = LazyLock::new(Mutex::default);

/// Returns the schema in a message, which it reads unless a batch still has it.
pub(super) fn share_schema<E>(
    message: &[u8],
    read: impl FnOnce() -> Result<Schema, E>,
) -> Result<SchemaRef, E> {
    let lock = || SCHEMAS.lock().unwrap_or_else(PoisonError::into_inner);
    let hash = super::hash(message);
    if let Some(schema) = lock().get(&hash).and_then(Weak::upgrade) {
        return Ok(schema);
    }
    let schema = Arc::new(read()?);
    let mut all = lock();
    if all.len() == all.capacity() {
        all.retain(|_, known| known.strong_count() > 0);
    }
    all.insert(hash, Arc::downgrade(&schema));
    Ok(schema)
}
