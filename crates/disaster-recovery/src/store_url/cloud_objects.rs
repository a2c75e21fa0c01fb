//! A bucket behind the interface of `world`.

use std::{
    collections::BTreeSet,
    panic::AssertUnwindSafe,
    sync::atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use mainstay_world::{BoxFuture, OBJECT_PAGE_MAX, ObjectError, ObjectErrorKind, ObjectStore};
use object_store::{
    GetOptions, ObjectStoreExt as _, PutMode, PutOptions, list::PaginatedListOptions, path::Path,
};

use crate::store_url::{
    cloud_setup::{Bucket, Client},
    error_mapping::{CallKind, ErrorResponse, already_exists, translate},
    location::CloudLocation,
};

/// The most responses that are read for one page of a listing; each has up to 1,000 names.
const RESPONSES_MAX: usize = 250;

fn failed(call: CallKind) -> impl Fn(object_store::Error) -> ObjectError {
    move |error| translate(&error, call)
}

/// The objects below a directory of a bucket.
pub(crate) struct CloudObjects {
    bucket: Bucket,
    place: String,
    directory: String,
    /// Whether the bucket has refused a put without a checksum and taken it with one.
    needs_checksum: AtomicBool,
}

impl CloudObjects {
    pub(crate) fn new(bucket: Bucket, location: &CloudLocation) -> Self {
        let directory = match location.directory.as_str() {
            "" => String::new(),
            directory => format!("{directory}/"),
        };
        Self {
            bucket,
            place: location.display_url(),
            directory,
            needs_checksum: AtomicBool::new(false),
        }
    }

    /// The path of an object in the bucket.
    fn path(&self, name: &str) -> Result<Path, ObjectError> {
        Path::parse(format!("{}{name}", self.directory)).map_err(|_malformed| {
            let why = format!("{name:?} cannot be the name of an object in {}", self.place);
            ObjectError::new(ObjectErrorKind::Refused, why)
        })
    }

    /// A create-only put. A bucket with Object Lock demands a checksum, and some services with S3's
    /// API refuse one, so it is sent once a put without it was refused.
    async fn put(&self, path: &Path, bytes: Bytes) -> object_store::Result<()> {
        let put = async |client: &dyn Client| {
            let create = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
            client.put_opts(path, bytes.clone().into(), create).await.map(drop)
        };
        let Some(with_checksum) = &self.bucket.with_checksum else {
            return put(&*self.bucket.client).await;
        };
        if !self.needs_checksum.load(Ordering::Relaxed) {
            match put(&*self.bucket.client).await {
                Err(error) if demands_checksum(&error) => {}
                outcome => return outcome,
            }
        }
        put(&**with_checksum).await?;
        self.needs_checksum.store(true, Ordering::Relaxed);
        Ok(())
    }
}

fn demands_checksum(error: &object_store::Error) -> bool {
    ErrorResponse::of(error).is_some_and(|response| {
        response.status == 400
            && translate(error, CallKind::Create).kind == ObjectErrorKind::Refused
    })
}

/// Whether a put got the status 409 with a code that says neither "exists" nor "try again".
fn is_unclear_conflict(error: &object_store::Error) -> bool {
    ErrorResponse::of(error).is_some_and(|response| {
        let clear = ["BlobAlreadyExists", "ConditionalRequestConflict"];
        response.status == 409 && !clear.contains(&response.code.as_str())
    })
}

/// Runs a call of `object_store`, which panics on some unexpected responses.
fn catch_panic<'a, T>(
    call: impl Future<Output = Result<T, ObjectError>> + Send + 'a,
) -> BoxFuture<'a, Result<T, ObjectError>> {
    Box::pin(async move {
        AssertUnwindSafe(call).catch_unwind().await.unwrap_or_else(|_panic| {
            let why = "its response could not be read: check the endpoint";
            Err(ObjectError::new(ObjectErrorKind::OutcomeUnknown, why))
        })
    })
}

impl ObjectStore for CloudObjects {
    fn location(&self) -> &str {
        &self.place
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), ObjectError>> {
        catch_panic(async move {
            let path = self.path(name)?;
            let Err(error) = self.put(&path, bytes).await else { return Ok(()) };
            if is_unclear_conflict(&error) && self.bucket.client.head(&path).await.is_ok() {
                return Err(already_exists());
            }
            Err(translate(&error, CallKind::Create))
        })
    }

    fn get<'a>(
        &'a self,
        name: &'a str,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
        catch_panic(async move {
            let path = self.path(name)?;
            let found = self.bucket.client.get_opts(&path, GetOptions::default()).await;
            let found = found.map_err(failed(CallKind::Read))?;
            if found.meta.size > bytes_max as u64 {
                let why = format!("{name} has {} bytes, more than {bytes_max}", found.meta.size);
                return Err(ObjectError::new(ObjectErrorKind::Refused, why));
            }
            found.bytes().await.map_err(failed(CallKind::Read))
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, ObjectError>> {
        catch_panic(async move {
            let Bucket { client, is_unordered, .. } = &self.bucket;
            let below = self.path(prefix)?;
            let below = (!below.as_ref().is_empty()).then(|| format!("{below}/"));
            let has_offset = !after.is_empty() && !is_unordered;
            let mut options = PaginatedListOptions {
                offset: has_offset.then(|| format!("{}{after}", self.directory)),
                ..PaginatedListOptions::default()
            };
            let mut page = ListingPage::new(prefix, after, *is_unordered);
            for _response in 0..RESPONSES_MAX {
                let listed = client.list_paginated(below.as_deref(), options.clone()).await;
                let listed = listed.map_err(failed(CallKind::List))?;
                let objects = listed.result.objects.iter().filter_map(|object| {
                    Some((object.location.as_ref().strip_prefix(&self.directory)?, object.size))
                });
                page.add(&objects.collect::<Vec<_>>());
                options.page_token = listed.page_token.filter(|token| !token.is_empty());
                if options.page_token.is_none() || page.is_complete() {
                    return Ok(page.first.into_iter().collect());
                }
            }
            let why = format!(
                "it does not list its objects in order from an offset, and has too many to sort \
                 (over {RESPONSES_MAX} responses): copy the archive to a general purpose bucket \
                 or a directory, and use that"
            );
            Err(ObjectError::new(ObjectErrorKind::Refused, why))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
        catch_panic(async move {
            let path = self.path(name)?;
            match self.bucket.client.delete(&path).await.map_err(failed(CallKind::Delete)) {
                Err(error) if error.kind == ObjectErrorKind::NotFound => Ok(()),
                outcome => outcome,
            }
        })
    }
}

/// A page that is being collected; holds at most [`OBJECT_PAGE_MAX`] names between responses.
///
/// Services differ from the contract of `ObjectStore::list`: their responses may be short, hold
/// directory markers, begin before the offset, or be unsorted. So responses are read until the page
/// is full, and to the end if they are unsorted.
struct ListingPage<'a> {
    prefix: &'a str,
    after: &'a str,
    first: BTreeSet<String>,
    /// The name that the service listed last.
    previous: String,
    is_unordered: bool,
}

impl<'a> ListingPage<'a> {
    const fn new(prefix: &'a str, after: &'a str, is_unordered: bool) -> Self {
        Self { prefix, after, first: BTreeSet::new(), previous: String::new(), is_unordered }
    }

    /// Adds the names and sizes of one response.
    fn add(&mut self, response: &[(&str, u64)]) {
        for (at, &(name, bytes)) in response.iter().enumerate() {
            let next = response.get(at + 1).map_or("", |(name, _bytes)| *name);
            if is_directory_marker(name, bytes, next) || !name.starts_with(self.prefix) {
                continue;
            }
            self.is_unordered |= name < self.previous.as_str();
            name.clone_into(&mut self.previous);
            if name > self.after {
                self.first.insert(name.to_owned());
            }
            if self.first.len() > OBJECT_PAGE_MAX {
                self.first.pop_last();
            }
        }
    }

    /// Whether further responses cannot change the page.
    fn is_complete(&self) -> bool {
        self.first.len() == OBJECT_PAGE_MAX && !self.is_unordered
    }
}

/// Whether this is an object `NAME/`, which consoles and copy tools make for each directory.
/// `object_store` drops the slash, so a marker is told by being empty, which no object of an
/// archive is, or by the content of its directory following it.
fn is_directory_marker(name: &str, bytes: u64, next: &str) -> bool {
    bytes == 0 || next.strip_prefix(name).is_some_and(|rest| rest.starts_with('/'))
}
