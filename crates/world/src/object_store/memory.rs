//! An object store in memory that never fails, for tests and as the base of the simulated one.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::{
    BoxFuture,
    object_store::{OBJECT_PAGE_MAX, ObjectError, ObjectErrorKind, ObjectStore},
};

/// Objects in memory.
#[derive(Debug, Default)]
pub struct MemoryObjectStore {
    objects: Mutex<BTreeMap<String, Bytes>>,
}

impl MemoryObjectStore {
    /// Replaces or creates an object; only for fault injection.
    pub fn overwrite(&self, name: &str, bytes: Bytes) {
        self.objects.lock().insert(name.to_owned(), bytes);
    }

    /// The names of all objects, in order.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.objects.lock().keys().cloned().collect()
    }

    /// Creates an object at once.
    ///
    /// # Errors
    /// [`ObjectErrorKind::AlreadyExists`].
    pub fn create_now(&self, name: &str, bytes: Bytes) -> Result<(), ObjectError> {
        let mut objects = self.objects.lock();
        if objects.contains_key(name) {
            return Err(ObjectError::new(
                ObjectErrorKind::AlreadyExists,
                format!("there is an object {name} already"),
            ));
        }
        objects.insert(name.to_owned(), bytes);
        Ok(())
    }
}

impl ObjectStore for MemoryObjectStore {
    fn location(&self) -> &'static str {
        "memory"
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move { self.create_now(name, bytes) })
    }

    fn get<'a>(
        &'a self,
        name: &'a str,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
        Box::pin(async move {
            let found = self.objects.lock().get(name).cloned();
            let bytes = found.ok_or_else(|| {
                ObjectError::new(ObjectErrorKind::NotFound, format!("there is no object {name}"))
            })?;
            if bytes.len() > bytes_max {
                let why =
                    format!("the object {name} has {} bytes, more than {bytes_max}", bytes.len());
                return Err(ObjectError::new(ObjectErrorKind::Refused, why));
            }
            Ok(bytes)
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, ObjectError>> {
        Box::pin(async move {
            let start = if after < prefix {
                Bound::Included(prefix.to_owned())
            } else {
                Bound::Excluded(after.to_owned())
            };
            let objects = self.objects.lock();
            let names = objects
                .range((start, Bound::Unbounded))
                .take_while(|(name, _bytes)| name.starts_with(prefix))
                .take(OBJECT_PAGE_MAX)
                .map(|(name, _bytes)| name.clone());
            Ok(names.collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            self.objects.lock().remove(name);
            Ok(())
        })
    }
}
