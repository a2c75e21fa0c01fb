//! Where to restore from: an archive, given as a URL or a folder, or a saved file.

use std::{fs, io, path::PathBuf, sync::Arc};

use mainstay_disaster_recovery::{Archive, ArchiveError};
use mainstay_object_store::{Environment, Location, OpenError, open};
use mainstay_world::ObjectStore;

/// An archive or a saved file.
#[derive(Debug)]
pub enum Source {
    /// The archive of one cluster.
    Archive(Archive),
    /// A saved file.
    File(PathBuf),
}

/// Nothing can be restored from there.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// There is no such file or folder.
    #[error("{} cannot be read; give the URL or folder of an archive, or a snapshot", path.display())]
    NotThere {
        /// The path.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// The URL cannot be used, or there are no credentials for it.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The archive cannot be listed.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// No cluster has archived anything there.
    #[error("there is no archive at {place}; check the address, and that a node archives to it")]
    Empty {
        /// Where.
        place: String,
    },
    /// Several clusters have archived there.
    #[error(
        "there are archives of several clusters at {place}: {}; name one with --cluster",
        ids(clusters)
    )]
    Several {
        /// Where.
        place: String,
        /// The clusters.
        clusters: Vec<u64>,
    },
    /// The named cluster has no archive there.
    #[error("there is no archive of cluster {cluster} at {place}, but of {}", ids(clusters))]
    OtherCluster {
        /// Where.
        place: String,
        /// The wanted cluster.
        cluster: u64,
        /// Those that are there.
        clusters: Vec<u64>,
    },
}

impl Source {
    /// Finds out what `text` denotes. `cluster` selects one of several archives.
    ///
    /// # Errors
    /// [`SourceError`].
    pub async fn find(text: &str, cluster: Option<u64>) -> Result<Self, SourceError> {
        if let Location::Folder(path) = Location::parse(text).map_err(OpenError::from)? {
            let found = fs::metadata(&path);
            let found =
                found.map_err(|source| SourceError::NotThere { path: path.clone(), source })?;
            if found.is_file() {
                return Ok(Self::File(path));
            }
        }
        let store = open(text, &Environment::of_process())?;
        archive_in(store, cluster).await.map(Self::Archive)
    }
}

/// The archive of the wanted cluster, or of the only one.
async fn archive_in(
    store: Arc<dyn ObjectStore>,
    cluster: Option<u64>,
) -> Result<Archive, SourceError> {
    let place = store.place().to_owned();
    let clusters = Archive::clusters(Arc::clone(&store)).await?;
    let clusters = if cluster.is_none() && clusters.len() > 1 {
        Archive::first_chains(Arc::clone(&store)).await?
    } else {
        clusters
    };
    let id = match (&clusters[..], cluster) {
        ([], _) => return Err(SourceError::Empty { place }),
        (_, Some(cluster)) if clusters.contains(&cluster) => cluster,
        (_, Some(cluster)) => return Err(SourceError::OtherCluster { place, cluster, clusters }),
        ([only], None) => *only,
        (_several, None) => return Err(SourceError::Several { place, clusters }),
    };
    Ok(Archive::new(store, id))
}

fn ids(clusters: &[u64]) -> String {
    clusters.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_world::MemoryObjects;

    use super::*;

    async fn found(names: &[&str], cluster: Option<u64>) -> Result<u64, String> {
        let store = MemoryObjects::default();
        for name in names {
            store.create(name, Bytes::new()).await.expect("it is new");
        }
        let found = archive_in(Arc::new(store), cluster).await;
        found.map(|archive| archive.cluster_id()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn one_of_several_archives_must_be_named() {
        let (one, two) = ("0000000000000007/segments/00000000/0001", "0000000000000009/bases/x");
        assert_eq!(found(&[one], None).await, Ok(7));
        assert_eq!(found(&[one, two], Some(9)).await, Ok(9));
        let several = found(&[one, two], None).await.expect_err("which one?");
        assert!(several.contains("7, 9; name one with --cluster"), "{several}");
        let other = found(&[one], Some(8)).await.expect_err("not there");
        assert!(other.contains("no archive of cluster 8") && other.contains("but of 7"), "{other}");
        let none = found(&["notes/today"], None).await.expect_err("nothing there");
        assert!(none.contains("there is no archive at"), "{none}");
    }
}
