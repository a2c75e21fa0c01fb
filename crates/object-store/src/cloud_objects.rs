//! A bucket behind the interface of `world`.

use std::{future::ready, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use mainstay_world::{
    BoxFuture, OBJECT_PAGE_MAX, ObjectEntry, ObjectError, ObjectErrorKind, ObjectStore,
};
use object_store::{GetOptions, ObjectMeta, ObjectStoreExt as _, PutMode, PutOptions, path::Path};

use crate::{location::CloudLocation, refusal::translate};

/// The translation of errors; `changes` says whether the call may change something.
fn failed(changes: bool) -> impl Fn(object_store::Error) -> ObjectError {
    move |error| translate(&error, changes)
}

/// The objects below a folder of a bucket.
pub(crate) struct CloudObjects {
    store: Arc<dyn object_store::ObjectStore>,
    place: String,
    folder: String,
}

impl CloudObjects {
    pub(crate) fn new(store: Arc<dyn object_store::ObjectStore>, location: &CloudLocation) -> Self {
        let folder = match location.folder.as_str() {
            "" => String::new(),
            folder => format!("{folder}/"),
        };
        Self { store, place: location.place(), folder }
    }

    /// The path of an object in the bucket.
    fn path(&self, name: &str) -> Result<Path, ObjectError> {
        Path::parse(format!("{}{name}", self.folder)).map_err(|_malformed| {
            let why = format!("{name:?} cannot be the name of an object in {}", self.place);
            ObjectError::new(ObjectErrorKind::Refused, why)
        })
    }
}

impl ObjectStore for CloudObjects {
    fn place(&self) -> &str {
        &self.place
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let path = self.path(name)?;
            let create = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
            let created = self.store.put_opts(&path, bytes.into(), create).await;
            created.map(drop).map_err(failed(true))
        })
    }

    fn get<'a>(
        &'a self,
        name: &'a str,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
        Box::pin(async move {
            let path = self.path(name)?;
            let found = self.store.get_opts(&path, GetOptions::default()).await;
            let found = found.map_err(failed(false))?;
            if found.meta.size > bytes_max as u64 {
                let why = format!("{name} has {} bytes, more than {bytes_max}", found.meta.size);
                return Err(ObjectError::new(ObjectErrorKind::Refused, why));
            }
            found.bytes().await.map_err(failed(false))
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<ObjectEntry>, ObjectError>> {
        Box::pin(async move {
            let below = self.path(prefix.trim_end_matches('/'))?;
            let below = Some(&below).filter(|path| !path.as_ref().is_empty());
            let found = if after.is_empty() {
                self.store.list(below)
            } else {
                self.store.list_with_offset(below, &self.path(after)?)
            };
            page(found, &self.folder, after).await
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let path = self.path(name)?;
            match self.store.delete(&path).await.map_err(failed(false)) {
                Err(error) if error.kind == ObjectErrorKind::NotFound => Ok(()),
                outcome => outcome,
            }
        })
    }
}

/// The first page of a listing of `folder`. Some servers ignore the offset of a listing, so it is
/// applied here again; otherwise callers would read the same page for ever.
async fn page(
    found: BoxStream<'static, object_store::Result<ObjectMeta>>,
    folder: &str,
    after: &str,
) -> Result<Vec<ObjectEntry>, ObjectError> {
    let entry = |object: ObjectMeta| {
        let name = object.location.as_ref().strip_prefix(folder)?;
        (name > after).then(|| ObjectEntry { name: name.to_owned(), bytes: object.size })
    };
    let entries = found.try_filter_map(|object| ready(Ok(entry(object))));
    entries.take(OBJECT_PAGE_MAX).try_collect().await.map_err(failed(false))
}

#[cfg(test)]
mod tests {
    use object_store::{ObjectStore as _, memory::InMemory};

    use super::*;

    #[tokio::test]
    async fn a_listing_advances_even_if_the_server_ignores_its_offset() {
        let store = InMemory::new();
        for name in ["x/a", "x/b", "x/c"] {
            store.put(&name.into(), "1".into()).await.expect("is stored");
        }
        let entries = page(store.list(None), "x/", "b").await.expect("is listed");
        assert_eq!(entries.iter().map(|entry| &entry.name).collect::<Vec<_>>(), ["c"]);
    }
}
