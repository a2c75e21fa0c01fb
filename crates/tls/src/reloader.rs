//! A value built from files, and rebuilt when their content changes.
//!
//! The files are compared by content, because tools replace them in many ways: in place, by
//! renaming, or through symbolic links. A thread of its own reads them, so that a file system that
//! hangs delays nothing else.

use std::{
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use mainstay_world::{spawn_restarted_thread, with_causes};
use parking_lot::{Condvar, Mutex, RwLock};
use tracing::{info, warn};

use crate::{
    error::TlsError,
    pem_files::{Files, PemContents},
};

/// The interval at which the files are read.
const INTERVAL: Duration = Duration::from_secs(3);

/// The number of calls of [`reload_now`], and where the threads wait for the next.
static RELOADS: Mutex<u64> = Mutex::new(0);
static RELOAD_REQUESTED: Condvar = Condvar::new();

/// Makes every listener and dialler of this process read its files at once, instead of within a
/// few seconds. It does not wait for them; the log says what changed, or why files cannot be used.
pub fn reload_now() {
    *RELOADS.lock() += 1;
    RELOAD_REQUESTED.notify_all();
}

type Build<T> = Box<dyn Fn(&Files, &PemContents) -> Result<T, TlsError> + Send + Sync>;

/// A value that a thread rebuilds whenever the content of its files changes.
pub(crate) struct Reloader<T> {
    files: Files,
    make: Build<T>,
    value: RwLock<Arc<T>>,
    seen: Mutex<ReloadState>,
}

/// The results of the last polls of the files.
struct ReloadState {
    in_force: PemContents,
    /// The last error, and whether it was logged.
    error: Option<(String, bool)>,
}

impl<T: Send + Sync + 'static> Reloader<T> {
    /// Reads the files, and starts to watch them.
    pub(crate) fn open(
        files: Files,
        make: impl Fn(&Files, &PemContents) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, TlsError> {
        let mut reloads = *RELOADS.lock();
        let contents = files.read()?;
        let value = RwLock::new(Arc::new(make(&files, &contents)?));
        let seen = ReloadState { in_force: contents, error: None };
        let this = Self { files, make: Box::new(make), value, seen: Mutex::new(seen) };
        let this = Arc::new(this);
        let watched = Arc::downgrade(&this);
        spawn_restarted_thread("certificates", move || watch(&watched, &mut reloads))
            .map_err(TlsError::Thread)?;
        Ok(this)
    }

    /// The value made from the last usable files.
    pub(crate) fn get(&self) -> Arc<T> {
        Arc::clone(&self.value.read())
    }

    /// Reads the files, and replaces the value if they changed and can be used.
    pub(crate) fn refresh(&self) {
        let mut seen = self.seen.lock();
        match self.files.read().and_then(|contents| self.put_in_force(contents, &mut seen)) {
            Ok(()) => seen.error = None,
            Err(error) => {
                // A renewal that has gone wrong must not hold up a revocation. If the lists are what
                // cannot be used, `error` says so.
                let lists = self.files.with_present_lists(&seen.in_force);
                let _same_error = lists.and_then(|contents| self.put_in_force(contents, &mut seen));
                let why = with_causes(&error);
                // Certificate and key are replaced one after the other, so only an error that lasts
                // is worth a message.
                let was_logged = match seen.error.take() {
                    Some((before, was_logged)) if before == why => {
                        if !was_logged {
                            warn!(%why, "changed certificates cannot be used; the old ones stay");
                        }
                        true
                    }
                    _ => false,
                };
                seen.error = Some((why, was_logged));
            }
        }
    }

    fn put_in_force(&self, contents: PemContents, seen: &mut ReloadState) -> Result<(), TlsError> {
        if contents != seen.in_force {
            self.files.check_new_lists(&seen.in_force, &contents)?;
            let value = Arc::new((self.make)(&self.files, &contents)?);
            (*self.value.write(), seen.in_force) = (value, contents);
            info!(file = %self.name().display(), "changed certificates are in use");
        }
        Ok(())
    }

    fn name(&self) -> PathBuf {
        let Files { certificate, authorities, .. } = &self.files;
        certificate.clone().or_else(|| authorities.clone()).unwrap_or_default()
    }
}

/// `handled` is the number of calls of [`reload_now`] that the files in force have followed.
fn watch<T: Send + Sync + 'static>(watched: &Weak<Reloader<T>>, handled: &mut u64) {
    loop {
        let reloads = {
            let mut reloads = RELOADS.lock();
            RELOAD_REQUESTED.wait_while_for(&mut reloads, |now| now == handled, INTERVAL);
            *reloads
        };
        let Some(reloader) = watched.upgrade() else { return };
        reloader.refresh();
        if std::mem::replace(handled, reloads) != reloads {
            // An error is logged when it is seen twice, and the caller waits for the result.
            reloader.refresh();
        }
    }
}
