//! The record by which a cluster says in the archive which site of which pair it is.
//!
//! It serves three checks. A new cluster finds its site's name taken. A leader without its record
//! knows that the store is another one than before, or was emptied. A restore knows that the chain
//! had segments. Everything is in the object's name; the content is a sentence for people.

use xxhash_rust::xxh3::xxh3_64;

use crate::{Archive, ArchiveError, archive::object_names::ObjectNames};

/// An object whose name says which cluster archives here, as which site of which pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SiteRecord {
    /// The pair, or the cluster itself.
    pub(crate) home: u64,
    pub(crate) cluster_id: u64,
    /// The [`fingerprint`] of the site's name.
    pub(crate) site: u64,
    /// The [`fingerprint`] of the archive's URL.
    pub(crate) store: u64,
    /// Whether the cluster knows that it is one of a pair: it has a witness, or had another role.
    pub(crate) is_paired: bool,
}

/// An object whose name says that all members of a standby can follow a format that is not in force
/// yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FormatRecord {
    pub(crate) home: u64,
    pub(crate) cluster_id: u64,
    pub(crate) format: u64,
}

impl FormatRecord {
    fn name(&self) -> String {
        let directory = ObjectNames::new(self.home).site_records();
        format!("{directory}{:016x}-format-{}", self.cluster_id, self.format)
    }

    fn parse(home: u64, name: &str) -> Option<Self> {
        let (cluster_id, format) = name.rsplit('/').next()?.split_once("-format-")?;
        let cluster_id = u64::from_str_radix(cluster_id, 16).ok()?;
        let record = Self { home, cluster_id, format: format.parse().ok()? };
        (record.name() == name).then_some(record)
    }

    /// Creates it, unless it exists.
    pub(crate) async fn write(&self, archive: &Archive) -> Result<(), ArchiveError> {
        let text = format!("cluster {} can follow format {}\n", self.cluster_id, self.format);
        archive.create_once(&self.name(), text.into()).await
    }
}

/// The records of both kinds of the pair `home`.
pub(crate) async fn list_records(
    archive: &Archive,
    home: u64,
) -> Result<(Vec<SiteRecord>, Vec<FormatRecord>), ArchiveError> {
    let names = archive.list_all(&ObjectNames::new(home).site_records()).await?;
    let sites = names.iter().filter_map(|name| SiteRecord::parse(home, name));
    let formats = names.iter().filter_map(|name| FormatRecord::parse(home, name));
    Ok((sites.collect(), formats.collect()))
}

/// Identifies a text in a name or a report.
pub(crate) fn fingerprint(text: &str) -> u64 {
    xxh3_64(text.as_bytes())
}

impl SiteRecord {
    fn name(&self) -> String {
        let Self { cluster_id, site, store, .. } = self;
        let kind = if self.is_paired { "paired" } else { "single" };
        let directory = ObjectNames::new(self.home).site_records();
        format!("{directory}{cluster_id:016x}-{site:016x}-{store:016x}-{kind}")
    }

    /// The record with this name in the directory of the pair `home`, if it is one.
    pub(crate) fn parse(home: u64, name: &str) -> Option<Self> {
        let mut fields = name.rsplit('/').next()?.split('-');
        let mut number = || u64::from_str_radix(fields.next()?, 16).ok();
        let (cluster_id, site, store) = (number()?, number()?, number()?);
        let record = Self { home, cluster_id, site, store, is_paired: name.ends_with("paired") };
        (record.name() == name).then_some(record)
    }

    /// Whether the store of `archive` has this record.
    pub(crate) async fn exists(&self, archive: &Archive) -> Result<bool, ArchiveError> {
        archive.has_marker(&self.name()).await
    }

    /// Creates it, unless it exists.
    pub(crate) async fn write(&self, archive: &Archive) -> Result<(), ArchiveError> {
        let Self { home, cluster_id, .. } = self;
        let text = format!("cluster {cluster_id} archives the history of cluster {home} here\n");
        archive.create_once(&self.name(), text.into()).await
    }

    /// The records of the pair `home`.
    pub(crate) async fn list(archive: &Archive, home: u64) -> Result<Vec<Self>, ArchiveError> {
        Ok(list_records(archive, home).await?.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_name_of_a_record() {
        let site = fingerprint("a");
        let record = SiteRecord { home: 1, cluster_id: 2, site, store: 4, is_paired: true };
        assert_eq!(
            record.name(),
            "0000000000000001/sites/0000000000000002-e6c632b61e964e1f-0000000000000004-paired"
        );
        let record = FormatRecord { home: 1, cluster_id: 2, format: 5 };
        assert_eq!(record.name(), "0000000000000001/sites/0000000000000002-format-5");
    }

    proptest! {
        #[test]
        fn only_the_exact_name_of_a_record_is_read(
            (home, cluster_id, site, store, is_paired) in any::<(u64, u64, u64, u64, bool)>(),
            suffix in ".{1,20}",
        ) {
            let record = SiteRecord { home, cluster_id, site, store, is_paired };
            prop_assert_eq!(SiteRecord::parse(home, &record.name()), Some(record));
            prop_assert_eq!(SiteRecord::parse(home, &(record.name() + &suffix)), None);
            prop_assert_eq!(SiteRecord::parse(home, &suffix), None);
            let format = FormatRecord { home, cluster_id, format: site };
            prop_assert_eq!(FormatRecord::parse(home, &format.name()), Some(format));
            prop_assert_eq!(FormatRecord::parse(home, &record.name()), None);
            prop_assert_eq!(SiteRecord::parse(home, &format.name()), None);
        }
    }
}
