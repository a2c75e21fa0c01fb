//! Where to restore from: an archive, given as a URL or a directory, or a saved file.

use std::{fmt, fs, io, path::PathBuf, str::FromStr, sync::Arc, time::Duration};

use mainstay_world::{ObjectStore, Scope};

use crate::{
    Archive, ArchiveError, ArchiveSurvey, EncryptedStore, EncryptionKeys, TimeLines,
    restore::{target::time_text, time_line::TimeLine},
    store_url::{Environment, Location, OpenError, open},
};

/// How long a call is retried to an archive that is only compared with.
const COMPARISON_RETRY_FOR: Duration = Duration::from_secs(3);

/// A cluster as an operator names it: by its decimal id, or by its hexadecimal directory in the
/// archive. Sixteen decimal digits can be either; the archive decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterName {
    id: Option<u64>,
    directory: Option<u64>,
}

impl From<u64> for ClusterName {
    fn from(id: u64) -> Self {
        Self { id: Some(id), directory: None }
    }
}

impl FromStr for ClusterName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim_end_matches('/');
        let directory = u64::from_str_radix(text, 16).ok().filter(|_id| text.len() == 16);
        // Ids are not written with leading zeros, and directories are.
        let id = text.parse().ok().filter(|_id| directory.is_none() || !text.starts_with('0'));
        if id.or(directory).is_none() {
            return Err("it is a decimal cluster id, or a directory name of 16 hexadecimal digits");
        }
        Ok(Self { id, directory })
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(id) => write!(formatter, "{id}"),
            None => write!(formatter, "{:016x}", self.directory.unwrap_or_default()),
        }
    }
}

impl ClusterName {
    /// The chain that it names, or the first one of the history that its cluster has archived.
    fn chain_in(self, survey: &ArchiveSurvey) -> Option<u64> {
        [self.id, self.directory].into_iter().flatten().find_map(|id| {
            let history = survey.history_of(id)?;
            let chain = history.chains.get(history.position_of(id).unwrap_or(0))?;
            Some(chain.id)
        })
    }
}

/// An archive or a saved file.
#[derive(Debug)]
pub enum RestoreSource {
    /// An archive.
    Archive(TimeLines),
    /// A saved file.
    File(PathBuf),
}

/// Nothing can be restored from there.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// There is no such file or directory.
    #[error("{} cannot be read; give the URL or directory of an archive, or a snapshot", path.display())]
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
    #[error("there is no archive at {location}; check the address, and that a node archives to it")]
    Empty {
        /// Where.
        location: String,
    },
    /// Clusters that do not continue each other have archived there.
    #[error(
        "there are archives of several unrelated clusters at {location}: {clusters}; name one with --cluster"
    )]
    Several {
        /// Where.
        location: String,
        /// The clusters, with their dates.
        clusters: String,
    },
    /// The named cluster has no archive there.
    #[error("there is no archive of cluster {cluster} at {location}, but of {clusters}")]
    OtherCluster {
        /// Where.
        location: String,
        /// The requested cluster.
        cluster: ClusterName,
        /// Those that are there, with their dates.
        clusters: String,
    },
}

impl RestoreSource {
    /// Finds out what `text` denotes, and reads the time lines of an archive with `keys`.
    ///
    /// # Errors
    /// [`SourceError`].
    pub async fn find(text: &str, keys: &EncryptionKeys) -> Result<Self, SourceError> {
        if let Some(path) = file_at(text)? {
            return Ok(Self::File(path));
        }
        let archive = Archive::new(open_store(text, keys)?, 0);
        Ok(Self::Archive(Scope::production().run(TimeLines::read(&archive)).await?))
    }
}

impl TimeLines {
    /// Reads the archive at `url`, and gives up within seconds if that does not respond.
    pub(crate) async fn at_url(url: &str, keys: &EncryptionKeys) -> Result<Self, SourceError> {
        // Opening a directory that does not exist would create it.
        file_at(url)?;
        let archive = Archive::new(open_store(url, keys)?, 0).retrying_for(COMPARISON_RETRY_FOR);
        Ok(Scope::production().run(Self::read(&archive)).await?)
    }

    /// The first chain of the cluster with this name. By default, that of the last cluster of the only
    /// time line.
    ///
    /// # Errors
    /// [`SourceError`]: there is no such cluster, or there are several.
    pub fn archive_of(&self, cluster: Option<ClusterName>) -> Result<Archive, SourceError> {
        self.archive_or(cluster, None)
    }

    /// As [`Self::archive_of`], but the time line `usual` is the default among several.
    pub(crate) fn archive_or(
        &self,
        cluster: Option<ClusterName>,
        usual: Option<&TimeLine>,
    ) -> Result<Archive, SourceError> {
        let (survey, location) = (self.survey(), self.survey().location().to_owned());
        let mut candidates: Vec<_> = self.current().collect();
        if candidates.is_empty() {
            candidates.extend(self.all());
        }
        let first_chain = match (cluster, usual, &candidates[..]) {
            (_, _, []) => return Err(SourceError::Empty { location }),
            (Some(cluster), _, _) => cluster.chain_in(survey).ok_or_else(|| {
                SourceError::OtherCluster { location, cluster, clusters: described(self.all()) }
            })?,
            (None, Some(line), _) | (None, None, &[line]) => line.newest_history().first_chain(),
            (None, None, _) => {
                return Err(SourceError::Several { location, clusters: described(candidates) });
            }
        };
        Ok(survey.chain(first_chain))
    }
}

/// The path that `text` names, if that is a file. A path at which nothing is, is an error.
fn file_at(text: &str) -> Result<Option<PathBuf>, SourceError> {
    let Location::Directory(path) = Location::parse(text).map_err(OpenError::from)? else {
        return Ok(None);
    };
    match fs::metadata(&path) {
        Ok(found) => Ok(found.is_file().then_some(path)),
        Err(source) => Err(SourceError::NotThere { path, source }),
    }
}

fn open_store(url: &str, keys: &EncryptionKeys) -> Result<Arc<dyn ObjectStore>, OpenError> {
    Ok(EncryptedStore::around(open(url, &Environment::of_process())?, keys.clone()))
}

/// The last cluster of each time line with its directory, and the time of its last write if that can be
/// read.
fn described<'a>(lines: impl IntoIterator<Item = &'a TimeLine>) -> String {
    let describe = |line: &TimeLine| {
        let id = line.newest_history().first_chain();
        let written = line.end().map(|end| format!(", last written {}", time_text(end.wall_ms)));
        format!("{id} (directory {id:016x}{})", written.unwrap_or_default())
    };
    lines.into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_world::MemoryObjectStore;

    use super::*;

    async fn found(names: &[&str], cluster: Option<&str>) -> Result<u64, String> {
        let store = MemoryObjectStore::default();
        for name in names {
            store.create(name, Bytes::new()).await.expect("it is new");
        }
        let cluster = cluster.map(str::parse).transpose()?;
        let lines = TimeLines::read(&Archive::new(Arc::new(store), 0)).await.expect("it lists");
        let found = lines.archive_of(cluster);
        found.map(|archive| archive.cluster_id()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn one_of_several_archives_must_be_named_and_they_are_listed() {
        let one = "0000000000000007/segments/00000000/0001";
        let two = "0000000000000009/bases/00000000000000000077-00000001797701400000-000000ab";
        assert_eq!(found(&[one, "pair/0000000000000008"], None).await, Ok(7));
        assert_eq!(found(&[one, two], Some("9")).await, Ok(9));
        let several = found(&[one, two], None).await.expect_err("which one?");
        let list = "7 (directory 0000000000000007), 9 (directory 0000000000000009); name one with --cluster";
        assert!(several.ends_with(list), "{several}");
        let other = found(&[one], Some("8")).await.expect_err("not there");
        assert!(other.contains("no archive of cluster 8") && other.contains("but of 7"), "{other}");
        let none = found(&["notes/today"], None).await.expect_err("nothing there");
        assert!(none.contains("there is no archive at"), "{none}");
    }

    #[tokio::test]
    async fn a_cluster_is_named_by_its_id_or_by_its_directory() {
        let ids = [10, 0x10, 0xc0_ffee, 0x1234_5678_9012_3456, 2_000_000_000_000_000];
        let names = ids.map(|id: u64| format!("{id:016x}/bases/x"));
        let names = names.each_ref().map(String::as_str);
        for id in ids {
            assert_eq!(found(&names, Some(&id.to_string())).await, Ok(id));
            assert_eq!(found(&names, Some(&format!("{id:016x}/"))).await, Ok(id));
        }
        assert!("c0ffee".parse::<ClusterName>().is_err());
    }
}
