//! Finds the file of the running program, so that it can start further processes of itself.

use std::{
    env, io,
    path::{self, PathBuf},
};

/// A path with which this program can be started again.
///
/// On Linux the standard library reads it from `/proc`. Where that is not mounted, the name under
/// which the process was started is used instead.
///
/// # Errors
/// If neither the system nor the arguments of the process name the program.
pub fn program_path() -> io::Result<PathBuf> {
    env::current_exe().or_else(|unknown| {
        let name = PathBuf::from(env::args_os().next().ok_or(unknown)?);
        // A name without a directory was found in `PATH`, and will be found there again.
        if name.components().count() == 1 { Ok(name) } else { path::absolute(name) }
    })
}
