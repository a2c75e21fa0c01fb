//! Runs the commands of the guide's workflows for CI, in an empty directory outside the checkout.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use mainstay_tests::{cluster_permit, find_curl, find_program, or_skip, temporary_directory};

use crate::PROGRAM;

const GUIDE: &str = include_str!("../../../../../docs/programs/simulating-failures.md");

/// The block of the guide whose first line names this file.
pub(super) fn file_of_the_guide(name: &str) -> &'static str {
    let (_before, rest) = GUIDE.split_once(&format!("\n# {name}\n")).expect("is there");
    rest.split_once("```").expect("it ends").0
}

/// The steps of the workflow for GitHub, each in a shell of its own.
fn github_script() -> String {
    let steps = file_of_the_guide(".github/workflows/chaos.yml").split("\n      - ");
    let commands =
        steps.filter_map(|step| Some(step.split_once("run: ")?.1.trim_start_matches('|')));
    let steps =
        commands.map(|commands| format!("({commands}\n)\nPATH=$(cat \"$GITHUB_PATH\"):$PATH\n"));
    steps.collect()
}

fn gitlab_script() -> String {
    let commands =
        file_of_the_guide(".gitlab-ci.yml").lines().filter_map(|it| it.strip_prefix("    - "));
    commands.collect::<Vec<_>>().join("\n")
}

/// Runs `script` beside the files of the guide, with a shorter search. `prepare` gets another
/// directory, and returns the variables of the job.
async fn run_job(script: &str, prepare: impl FnOnce(&Path) -> Vec<(&'static str, String)>) {
    let _permit = cluster_permit().await;
    let (repository, temporary) =
        (temporary_directory(), tempfile::tempdir().expect("a directory"));
    for name in ["zones.toml", "slow-clients.toml", "counter.py"] {
        fs::write(repository.path().join(name), file_of_the_guide(name)).expect("is written");
    }
    let mut shell = Command::new("bash");
    shell.args(["-eo", "pipefail", "-c", &script.replace("--for 5m", "--for 1s")]);
    shell.current_dir(&repository).envs(prepare(temporary.path()));
    shell.env("RUNNER_TEMP", temporary.path()).env("GITHUB_PATH", temporary.path().join("path"));
    let output = tokio::task::spawn_blocking(move || shell.output()).await;
    let output = output.expect("does not panic").expect("bash starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("is text");
    assert!(output.status.success(), "{text}");
    assert!(text.contains("zones: 5 nodes") && text.contains("met the client-partition"), "{text}");
    let kept = ["runs.xml", "report/index.html"].map(|name| repository.path().join(name));
    assert!(kept.iter().all(|file| file.is_file()), "{kept:?}");
}

/// The simulator of this build, if the programs that the jobs need are there.
pub(super) fn simulator() -> Option<PathBuf> {
    or_skip(find_program("MAINSTAY_TEST_PYTHON", "python3"))?;
    or_skip(find_curl())?;
    let chaos = Some(Path::new(PROGRAM).with_file_name("chaos")).filter(|path| path.is_file());
    or_skip(chaos.ok_or("chaos is not built".to_owned()))
}

fn link_programs(directory: &Path, chaos: &Path) {
    fs::create_dir_all(directory).expect("is created");
    symlink(PROGRAM, directory.join("mainstay")).expect("is linked");
    symlink(chaos, directory.join("mainstay-chaos")).expect("is linked");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_workflow_for_github_works_with_the_programs_in_its_cache() {
    let Some(chaos) = simulator() else { return };
    let fill_the_cache = |temporary: &Path| {
        link_programs(&temporary.join("mainstay"), &chaos);
        Vec::new()
    };
    run_job(&github_script(), fill_the_cache).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_workflow_for_gitlab_installs_a_tarball() {
    let Some(chaos) = simulator() else { return };
    let pack = |temporary: &Path| {
        link_programs(&temporary.join("files/mainstay-0.0.0-linux-amd64"), &chaos);
        let mut tar = Command::new("tar");
        tar.args(["-czf", "package.tar.gz", "-C", "files", "."]).current_dir(temporary);
        assert!(tar.status().expect("tar starts").success());
        vec![("TARBALL_URL", format!("file://{}/package.tar.gz", temporary.display()))]
    };
    run_job(&gitlab_script(), pack).await;
}

mod long_run {
    /// Builds the last commit from nothing.
    #[tokio::test]
    #[ignore = "long run"]
    async fn the_workflow_for_github_builds_the_programs_from_a_git_url() {
        let url = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/..");
        let variables = [("SOURCE_URL", url.to_owned()), ("SOURCE_COMMIT", "HEAD".to_owned())];
        super::run_job(&super::github_script(), |_temporary| variables.to_vec()).await;
    }
}
