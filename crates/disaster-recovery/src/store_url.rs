//! Opens an object store by its URL: a directory, S3 and what is compatible with it, Google Cloud
//! Storage, Azure.
//!
//! The cloud protocols are implemented by the crate `object_store`. This module parses the URL,
//! chooses credentials and translates errors. It never repeats a call, because the caller has to know
//! the outcome of each.
//!
//! Credentials come from the environment, from a file, or from the instance the process runs on;
//! the latter only if the URL asks for it, so that a missing key is an error and not a request to a
//! metadata address. No error, log line or `Debug` output contains credentials.
//!
//! Start reading at [`open`]. `s3`, `google` and `azure` each set up a client, `cloud_objects`
//! makes the calls, and `error_mapping` says what a failed one means.

mod azure;
mod cloud_objects;
mod cloud_setup;
mod credentials_file;
mod environment;
mod error_mapping;
mod google;
mod location;
mod s3;
mod setup_error;
mod transport;

use std::{path::PathBuf, sync::Arc};

use mainstay_world::{FileSystemObjectStore, ObjectStore};

use crate::store_url::{
    cloud_objects::CloudObjects,
    cloud_setup::Bucket,
    location::{CloudLocation, CloudProvider},
    setup_error::SetupError,
};

pub use environment::Environment;
pub use location::{Location, LocationError};

/// Opens the object store at `url`, or in the directory `url`, with the credentials that
/// `environment` has. No call is made yet.
///
/// # Errors
/// [`OpenError`], as one sentence without credentials.
pub fn open(url: &str, environment: &Environment) -> Result<Arc<dyn ObjectStore>, OpenError> {
    open_with_mount_record(url, environment, None)
}

/// As [`open`]. For a directory, the file `record` keeps on which file system that was, so that a
/// missing mount is noticed after a restart too.
///
/// # Errors
/// As [`open`].
pub fn open_with_mount_record(
    url: &str,
    environment: &Environment,
    record: Option<PathBuf>,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    match Location::parse(url)? {
        Location::Directory(directory) => {
            // Fails only without a working directory.
            let directory = std::path::absolute(&directory).unwrap_or(directory);
            Ok(Arc::new(FileSystemObjectStore::new(&directory).with_mount_record(record)))
        }
        Location::Cloud(cloud) => {
            let bucket = connect(&cloud, environment)?;
            Ok(Arc::new(CloudObjects::new(bucket, &cloud)))
        }
    }
}

fn connect(location: &CloudLocation, environment: &Environment) -> Result<Bucket, OpenError> {
    // Another part of the process may have chosen the same provider already.
    #[expect(deprecated, reason = "the provider with post-quantum algorithms needs cmake")]
    let _chosen_already = rustls::crypto::ring::default_provider().install_default();
    let connected = match location.service {
        CloudProvider::S3 => s3::connect(location, environment),
        CloudProvider::Google => google::connect(location, environment),
        CloudProvider::Azure => azure::connect(location, environment),
    };
    let place = location.display_url();
    connected.map_err(|error| match error {
        SetupError::NoCredentials(remedy) => OpenError::NoCredentials { place, remedy },
        other => OpenError::Settings { place, why: other.to_string() },
    })
}

/// Why an object store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The URL cannot be used.
    #[error(transparent)]
    Location(#[from] LocationError),
    /// There are no credentials for it.
    #[error("there are no credentials for {place}: {remedy}")]
    NoCredentials {
        /// The store.
        place: String,
        /// Where they are looked for.
        remedy: &'static str,
    },
    /// The settings contradict each other or are incomplete.
    #[error("{place} cannot be used: {why}")]
    Settings {
        /// The store.
        place: String,
        /// What is wrong with them.
        why: String,
    },
}
