//! Passes two facts about the build to a binary: `MAINSTAY_COMMIT` and `MAINSTAY_OPT_LEVEL`. `chaos`
//! uses this file, too. The commit is empty if it is not known, as in an archive of the sources.
//!
//! The files in `.git` are read directly, since the build machine may not have `git`.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// The commit is cut to its first `digits`. `root` leads from the package to the repository.
pub(crate) fn pass_on(root: &str, digits: usize) {
    let commit = commit(root).unwrap_or_default();
    println!("cargo:rustc-env=MAINSTAY_COMMIT={}", commit.get(..digits).unwrap_or(&commit));
    let level = env::var("OPT_LEVEL").unwrap_or_default();
    println!("cargo:rustc-env=MAINSTAY_OPT_LEVEL={level}");
}

fn commit(root: &str) -> Option<String> {
    let manifest = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?);
    let directory = git_directory(&manifest.join(root))?;
    let head = read(&directory.join("HEAD"))?;
    // Read only so that cargo rebuilds the program after each commit: this file changes with each
    // one, no matter in which file the branch's commit is stored.
    read(&directory.join("logs/HEAD"));
    match head.strip_prefix("ref: ") {
        None => Some(head),
        Some(branch) => {
            // A linked work tree keeps its branches in the main repository.
            let common = read(&directory.join("commondir"))
                .map_or_else(|| directory.clone(), |common| directory.join(common));
            read(&common.join(branch)).or_else(|| packed(&common, branch))
        }
    }
}

fn git_directory(root: &Path) -> Option<PathBuf> {
    let git = root.join(".git");
    if git.is_dir() {
        return Some(git);
    }
    let link = fs::read_to_string(git).ok()?;
    Some(root.join(link.trim().strip_prefix("gitdir: ")?))
}

/// The commit of a branch that is stored in `packed-refs` instead of a file of its own.
fn packed(directory: &Path, branch: &str) -> Option<String> {
    let refs = read(&directory.join("packed-refs"))?;
    refs.lines()
        .find_map(|line| line.strip_suffix(branch)?.split_whitespace().next().map(str::to_owned))
}

/// Reads a file and trims it. Cargo rebuilds the program when the file changes.
fn read(path: &Path) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    println!("cargo:rerun-if-changed={}", path.display());
    Some(text.trim().to_owned())
}
