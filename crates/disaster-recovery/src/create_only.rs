//! Checks that an object store supports create-only puts, the only guarantee that the chain needs.

use std::time::Duration;

use bytes::Bytes;
use mainstay_world::{self as world, BoxFuture, ObjectError, ObjectErrorKind};

use crate::{Archive, ArchiveError};

const DEADLINE: Duration = Duration::from_secs(30);

impl Archive {
    /// Creates an object twice; the second time must be refused. Some services that call themselves
    /// compatible with S3 ignore the condition and overwrite.
    ///
    /// # Errors
    /// [`ArchiveError`]: the store overwrites objects, or cannot be used.
    pub fn check_create_only(&self) -> BoxFuture<'_, Result<(), ArchiveError>> {
        Box::pin(async move {
            let name = self.names().probe(world::random_u64());
            let content = || Bytes::from_static(b"a check whether objects are overwritten");
            let first = self.create(&name, content(), DEADLINE).await;
            let second = match &first {
                Ok(()) => self.create(&name, content(), DEADLINE).await,
                Err(_failed) => Ok(()),
            };
            let deleted = self.delete(&name).await;
            first.map_err(|error| self.failed(error))?;
            match second {
                Err(error) if error.kind == ObjectErrorKind::AlreadyExists => deleted,
                Err(error) => Err(self.failed(error)),
                Ok(()) => {
                    let why = "it overwrites objects although it is told not to, which would lose \
                               archived entries; use a store that honours If-None-Match";
                    Err(self.failed(ObjectError::new(ObjectErrorKind::Refused, why)))
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{error::Error as _, sync::Arc};

    use mainstay_world::{MemoryObjects, ObjectEntry, ObjectStore};

    use super::*;

    /// A store that overwrites existing objects.
    struct Overwriting(MemoryObjects);

    impl ObjectStore for Overwriting {
        fn place(&self) -> &'static str {
            "s3://careless"
        }

        fn create<'a>(
            &'a self,
            name: &'a str,
            bytes: Bytes,
        ) -> BoxFuture<'a, Result<(), ObjectError>> {
            self.0.overwrite(name, bytes);
            Box::pin(async { Ok(()) })
        }

        fn get<'a>(
            &'a self,
            name: &'a str,
            bytes_max: usize,
        ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
            self.0.get(name, bytes_max)
        }

        fn list<'a>(
            &'a self,
            prefix: &'a str,
            after: &'a str,
        ) -> BoxFuture<'a, Result<Vec<ObjectEntry>, ObjectError>> {
            self.0.list(prefix, after)
        }

        fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
            self.0.delete(name)
        }
    }

    #[tokio::test]
    async fn a_store_that_overwrites_is_refused_and_a_sound_one_is_left_as_it_was() {
        let careless = Archive::new(Arc::new(Overwriting(MemoryObjects::default())), 1);
        let refusal = careless.check_create_only().await.expect_err("it overwrites");
        let refusal = format!("{refusal}: {}", refusal.source().expect("has a cause"));
        assert!(refusal.contains("s3://careless") && refusal.contains("overwrites"), "{refusal}");
        let sound = Arc::new(MemoryObjects::default());
        Archive::new(Arc::clone(&sound) as _, 1).check_create_only().await.expect("it does not");
        assert!(sound.names().is_empty());
    }
}
