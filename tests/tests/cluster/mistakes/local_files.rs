//! The files that commands change without a cluster: certificates, keys, backups and data directories.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use mainstay_tests::{Cluster, CommandLine, Signal};
use serde_json::{Value, json};

use crate::{
    PROGRAM,
    cluster::{cli::workstation::Workstation, released::unpack},
};

/// Correct commands. `SOURCE` is a node with a key, and `EMPTY` one without.
pub(super) const SAMPLES: &[&str] = &[
    "config init n1=10.0.0.1:2379 --archive /archive --dir new --install-dir /etc/m --data-root /m",
    "config init n3=10.0.0.3 --standby b1=10.0.2.1 --witness w1=10.0.3.1 --dir site",
    "config init --remove n2 --dir site",
    "tls init n1=10.0.0.1 --client ann --dir new",
    "tls issue n2=10.0.0.2 --client cat --dir ca",
    "tls revoke --name ann --dir ca",
    "tls revoke ca/bob.crt --dir ca",
    "backup key new new.keys",
    "backup key add archive.keys",
    "snapshot save new.snapshot --archive-key-file archive.keys --endpoints SOURCE",
    "restore --from archive --archive-key-file archive.keys --revision 2 --into new --name m1 --yes",
    "recover --data-dir n1 --archive archive --archive-key-file archive.keys --into new --name m1 \
     --force --yes",
    "recover --data-dir n1 --new-addresses n1=127.0.0.1:1 --yes",
    "revert-etcd --data-dir data --later-writes discard",
    "import-etcd --from SOURCE --spool-dir ca --endpoints EMPTY",
];

/// The positions of the nodes, each of which is a cluster of its own.
const STOPPED: usize = 0;
const SOURCE: usize = 1;
const EMPTY: usize = 2;

/// A longer number is an id or a time, which differs between two runs of a command.
const STABLE_DIGITS_MAX: usize = 4;

/// A directory with such files, which can be brought back to its first state.
pub(super) struct LocalFiles {
    work: Workstation,
    nodes: Cluster,
    initial: BTreeMap<PathBuf, Vec<u8>>,
    /// The standard output of the last command.
    printed: String,
}

impl LocalFiles {
    pub(super) async fn create() -> Self {
        let work = Workstation::new();
        work.succeeds(
            "mainstay config init --dir site --archive /archive n1=10.0.0.1 n2=10.0.0.2
             mainstay tls init --dir ca --client ann,bob
             mainstay backup key new archive.keys",
        )
        .await;
        unpack(include_bytes!("../released/etcd/in-member.tar.gz"), &work.file(""));

        let mut nodes = Cluster::planned(PROGRAM, 3).await;
        for at in [STOPPED, SOURCE, EMPTY] {
            let plan = &mut nodes[at].plan;
            plan.bootstrap = format!("{}={}", plan.name, plan.peer_address());
        }
        let path = |name| work.file(name).display().to_string();
        nodes[STOPPED].plan.data_dir = work.file("n1");
        nodes[STOPPED].plan.extra.extend([
            format!("--archive={}", path("archive")),
            format!("--archive-key-file={}", path("archive.keys")),
        ]);
        nodes.start_all();
        nodes[EMPTY].wait_until_started().await;
        for (at, value) in [(STOPPED, "old"), (STOPPED, "new"), (SOURCE, "new")] {
            let put = nodes[at].client().put("app/a", value).key(value);
            put.until_available().await.expect_status(200);
        }
        nodes[EMPTY].client().wait_for_newest_format().await;
        let archived = ["backup", "now", "--endpoints", &nodes[STOPPED].plan.url()];
        CommandLine::new(PROGRAM).run(&archived).await.expect_exit(0);
        nodes[STOPPED].signal(Signal::Terminate);
        assert_eq!(nodes[STOPPED].ended().await, 0);

        work.succeeds("cp -a . ../initial").await;
        Self { initial: work.files(), work, nodes, printed: String::new() }
    }

    /// Runs the program in the directory, and returns its exit code.
    pub(super) async fn run(&mut self, variable: Option<&str>, words: &[String]) -> i32 {
        let word = |word: &String| match word.as_str() {
            "SOURCE" => format!(" {}", self.nodes[SOURCE].plan.url()),
            "EMPTY" => format!(" {}", self.nodes[EMPTY].plan.url()),
            _ => format!(" '{word}'"),
        };
        let (variable, words) = (variable.unwrap_or(""), words.iter().map(word));
        let script =
            format!("export MAINSTAY_TIMEOUT=1m {variable}; mainstay{}", words.collect::<String>());
        let ended = self.work.run(&script).await;
        self.printed = ended.stdout;
        ended.exit
    }

    /// The files and keys that have changed since the last call, with what the last command said about
    /// them. It then puts them back.
    pub(super) async fn take_effect(&mut self) -> Value {
        let (root, files) = (self.work.file(""), self.work.files());
        let all = files.keys().chain(self.initial.keys());
        let changed = all.filter(|path| files.get(*path) != self.initial.get(*path));
        let name = |path: &Path| {
            without_ids(&path.strip_prefix(&root).expect("is below").to_string_lossy())
        };
        let changed: BTreeSet<_> = changed.map(|path| name(path)).collect();
        if !changed.is_empty() {
            self.work.succeeds("rm -rf ./*; cp -a ../initial/. .").await;
        }
        let imported = self.nodes[EMPTY].client().pairs("").await.len();
        if imported > 0 {
            self.nodes[EMPTY].kill().await;
            self.nodes[EMPTY].wipe();
            self.nodes.start(EMPTY);
            self.nodes[EMPTY].wait_until_started().await;
            self.nodes[EMPTY].client().wait_for_newest_format().await;
        }
        if changed.is_empty() && imported == 0 {
            return json!({});
        }
        json!({ "files": changed, "imported": imported, "printed": without_ids(&self.printed) })
    }
}

/// The words of `text`, without ids, times and durations.
fn without_ids(text: &str) -> String {
    let is_id = |word: &str| {
        word.len() > STABLE_DIGITS_MAX && word.chars().all(|it| it.is_ascii_hexdigit())
    };
    let lines = text.lines().filter(|line| !line.ends_with("ago."));
    let words = lines.flat_map(|line| line.split([' ', '-', '.', ',', ':']));
    words.filter(|word| !is_id(word)).collect::<Vec<_>>().join(" ")
}
