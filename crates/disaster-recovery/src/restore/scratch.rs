//! Keeps the large values of a store that is being restored in temporary files.
//!
//! The files are in a directory of their own, and lose their names as soon as they are written: they
//! exist for as long as the store refers to them, and end with the process however it ends.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_replica::values::mover::{MovableValues, ValueMover};
use mainstay_storage::{Identity, ValueFiles, ValueOptions};
use mainstay_world::{self as world, RealDisk, Scope};
use tokio::runtime::Handle;

/// The bytes of large values that a restore keeps in memory.
pub(crate) const CACHE_BYTES: u64 = 64 * 1024 * 1024;

/// The space that is left to others, such as the node that runs a drill.
const FREE_BYTES_MIN: u64 = 256 * 1024 * 1024;

/// The place for the values that exceed the cache. Nothing is created for a store that fits.
#[derive(Debug)]
pub struct ValueScratch {
    parent: PathBuf,
    cache_bytes: u64,
    files: Option<(ScratchDirectory, ValueMover)>,
}

/// Removed when dropped; files that are open stay readable.
#[derive(Debug)]
struct ScratchDirectory(PathBuf);

impl ValueScratch {
    /// Keeps `cache_bytes` of values in memory, and the others below `parent`, which must exist.
    #[must_use]
    pub const fn new(parent: PathBuf, cache_bytes: u64) -> Self {
        Self { parent, cache_bytes, files: None }
    }

    /// Uses the disk of the directory `into`, which need not exist yet.
    #[must_use]
    pub fn beside(into: &Path) -> Self {
        let parent = into.ancestors().skip(1).find(|path| path.is_dir());
        Self::new(parent.unwrap_or_else(|| Path::new(".")).to_path_buf(), CACHE_BYTES)
    }

    /// Uses `TMPDIR`, or else `/var/tmp` if it is writable, because `/tmp` is often in memory.
    #[must_use]
    pub fn temporary() -> Self {
        let on_disk = PathBuf::from("/var/tmp");
        let probe = on_disk.join(format!("mainstay-probe-{}", std::process::id()));
        let is_default = std::env::var_os("TMPDIR").is_none()
            && fs::create_dir(&probe).and_then(|()| fs::remove_dir(&probe)).is_ok();
        Self::new(if is_default { on_disk } else { std::env::temp_dir() }, CACHE_BYTES)
    }

    /// Keeps all values in memory.
    #[must_use]
    pub const fn none() -> Self {
        Self::new(PathBuf::new(), u64::MAX)
    }

    /// Moves the values that exceed the cache out of `store`.
    pub(crate) async fn trim(&mut self, store: &mut impl MovableValues) -> io::Result<()> {
        let cached = store.with_placement(|placement| placement.cached_bytes());
        if cached <= self.cache_bytes {
            return Ok(());
        }
        let moved = self.move_out(store).await;
        moved.map_err(|error| {
            let text = format!(
                "the values that do not fit into memory cannot be written to {}: {error}; make room \
                 there, or choose another place with --into, or else with TMPDIR",
                self.parent.display()
            );
            io::Error::new(error.kind(), text)
        })
    }

    /// As [`Self::trim`], on a thread of [`world::offload`].
    pub(crate) fn trim_blocking(&mut self, store: &mut impl MovableValues) -> io::Result<()> {
        Handle::current().block_on(Scope::production().run(self.trim(store)))
    }

    async fn move_out(&mut self, store: &mut impl MovableValues) -> io::Result<()> {
        let free = world::free_bytes(&self.parent)?;
        if free < FREE_BYTES_MIN {
            let text = format!("only {} MiB are free", free >> 20);
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        let files = match self.files.take() {
            Some(files) => files,
            None => self.create()?,
        };
        let (directory, mover) = self.files.insert(files);
        mover.trim(store).await?;
        for entry in fs::read_dir(&directory.0)? {
            // The disk's thread may just have removed it; what remains goes with the directory.
            let _removed = fs::remove_file(entry?.path());
        }
        Ok(())
    }

    fn create(&self) -> io::Result<(ScratchDirectory, ValueMover)> {
        // Every value file stays open.
        world::raise_open_files_limit();
        let path = self.parent.join(format!("mainstay-values-{:016x}", world::random_u64()));
        fs::DirBuilder::new().mode(0o700).create(&path)?;
        let directory = ScratchDirectory(path);
        let disk = Arc::new(RealDisk::start(&directory.0, "restored-values")?);
        let files = ValueFiles::new(disk, Identity { cluster_id: 0, node_id: 0, epoch: 0 }, 1);
        let options = ValueOptions { cache_bytes: self.cache_bytes, ..ValueOptions::default() };
        Ok((directory, ValueMover::new(files, options)))
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        // Nobody can be told; at worst an empty directory remains.
        let _removed = fs::remove_dir_all(&self.0);
    }
}
