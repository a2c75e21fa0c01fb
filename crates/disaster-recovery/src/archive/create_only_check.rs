//! Checks that an object store supports create-only puts, the only guarantee that the chain needs.

use std::time::Duration;

use bytes::Bytes;
use mainstay_world::{self as world, BoxFuture, ObjectError, ObjectErrorKind};
use tracing::warn;

use crate::{Archive, ArchiveError};

const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long archiving waits for the deletion of the probe.
const DELETE_TIMEOUT: Duration = Duration::from_secs(2);

impl Archive {
    /// Creates an object until that is refused, at most twice. Some services that call themselves
    /// compatible with S3 ignore the condition and overwrite.
    ///
    /// The object always has the same name, so a store that does not delete keeps only one. Only the
    /// node that created it deletes it, and tries once: a deletion between the two puts of another
    /// node would look like overwriting.
    ///
    /// # Errors
    /// [`ArchiveError`]: the store overwrites objects, or cannot be used.
    pub fn check_create_only(&self) -> BoxFuture<'_, Result<(), ArchiveError>> {
        Box::pin(async move {
            let name = self.names().probe();
            if self.is_taken(&name).await? {
                return Ok(());
            }
            let is_refused = self.is_taken(&name).await;
            let once = self.clone().without_retries();
            if let Ok(Err(error)) = world::timeout(DELETE_TIMEOUT, once.delete(&name)).await {
                let error = world::with_causes(&error);
                warn!(%error, "a test object was not deleted; retention needs the right to delete");
            }
            if is_refused? {
                return Ok(());
            }
            let why = "it overwrites objects although it is told not to, which would lose \
                       archived entries; use a store that honours If-None-Match";
            Err(self.store_error(ObjectError::new(ObjectErrorKind::Refused, why)))
        })
    }

    /// Tries to create the probe; returns whether the store refused because it exists.
    async fn is_taken(&self, name: &str) -> Result<bool, ArchiveError> {
        let content = Bytes::from_static(b"a check whether objects are overwritten");
        match self.create(name, content, PROBE_TIMEOUT).await {
            Ok(()) => Ok(false),
            Err(error) if error.kind == ObjectErrorKind::AlreadyExists => Ok(true),
            Err(error) => Err(self.store_error(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{error::Error as _, sync::Arc};

    use mainstay_world::{MemoryObjectStore, ObjectStore};

    use super::*;

    /// A store that refuses to delete.
    #[derive(Default)]
    struct NoDeleteStore {
        objects: MemoryObjectStore,
        overwrites: bool,
    }

    impl ObjectStore for NoDeleteStore {
        fn location(&self) -> &'static str {
            "s3://careless"
        }

        fn create<'a>(
            &'a self,
            name: &'a str,
            bytes: Bytes,
        ) -> BoxFuture<'a, Result<(), ObjectError>> {
            if !self.overwrites {
                return self.objects.create(name, bytes);
            }
            self.objects.overwrite(name, bytes);
            Box::pin(async { Ok(()) })
        }

        fn get<'a>(
            &'a self,
            name: &'a str,
            bytes_max: usize,
        ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
            self.objects.get(name, bytes_max)
        }

        fn list<'a>(
            &'a self,
            prefix: &'a str,
            after: &'a str,
        ) -> BoxFuture<'a, Result<Vec<String>, ObjectError>> {
            self.objects.list(prefix, after)
        }

        fn delete<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
            Box::pin(async { Err(ObjectError::new(ObjectErrorKind::Refused, "it may not")) })
        }
    }

    #[tokio::test]
    async fn a_store_that_overwrites_is_refused_and_a_sound_one_is_left_as_it_was() {
        let careless = NoDeleteStore { overwrites: true, ..NoDeleteStore::default() };
        let careless = Archive::new(Arc::new(careless), 1);
        careless.check_create_only().await.expect_err("it overwrites, and keeps the probe");
        let refusal = careless.check_create_only().await.expect_err("it overwrites");
        let refusal = format!("{refusal}: {}", refusal.source().expect("has a cause"));
        assert!(refusal.contains("s3://careless") && refusal.contains("overwrites"), "{refusal}");
        let sound = Arc::new(MemoryObjectStore::default());
        Archive::new(Arc::clone(&sound) as _, 1).check_create_only().await.expect("it does not");
        assert!(sound.names().is_empty());
    }

    #[tokio::test]
    async fn a_store_that_may_not_delete_passes_every_check_and_keeps_one_object() {
        let store = Arc::new(NoDeleteStore::default());
        for _start in 0..3 {
            let archive = Archive::new(Arc::clone(&store) as _, 1);
            archive.check_create_only().await.expect("it does not overwrite");
        }
        assert_eq!(store.objects.names().len(), 1);
    }
}
