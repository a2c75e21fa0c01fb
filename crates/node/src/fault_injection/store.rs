//! An object store that can be out of reach, or far away.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_world::{BoxFuture, ObjectError, ObjectErrorKind, ObjectStore, sleep};

use crate::fault_injection::link::Link;

pub(crate) struct FaultyStore {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) link: Link,
}

type Call<'a, T> = BoxFuture<'a, Result<T, ObjectError>>;

impl FaultyStore {
    fn call<'a, T: 'a>(&'a self, call: impl FnOnce() -> Call<'a, T> + Send + 'a) -> Call<'a, T> {
        Box::pin(async move {
            let delay = self.link.delay();
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if self.link.is_cut() {
                let why = "`mainstay dev` has cut this node off from the store";
                return Err(ObjectError::new(ObjectErrorKind::Temporary, why));
            }
            call().await
        })
    }
}

impl ObjectStore for FaultyStore {
    fn location(&self) -> &str {
        self.store.location()
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> Call<'a, ()> {
        self.call(move || self.store.create(name, bytes))
    }

    fn get<'a>(&'a self, name: &'a str, bytes_max: usize) -> Call<'a, Bytes> {
        self.call(move || self.store.get(name, bytes_max))
    }

    fn list<'a>(&'a self, prefix: &'a str, after: &'a str) -> Call<'a, Vec<String>> {
        self.call(move || self.store.list(prefix, after))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        self.call(move || self.store.delete(name))
    }
}
