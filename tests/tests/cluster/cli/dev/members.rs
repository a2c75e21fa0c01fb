//! Tests that `mainstay dev` continues a cluster whose members were changed, and what `status` and
//! `detector` show of it on a terminal.

use std::{fs, process::Command};

use mainstay_tests::{Signal, find_program, free_port, or_skip, until};

use super::{Dev, run, writes};
use crate::PROGRAM;

impl Dev {
    /// Runs the command against the second node until it succeeds.
    async fn change_members(&self, words: &[&str]) {
        let words = [words, &["--endpoints", &self.nodes[1].client_url]].concat();
        until("the change of members", async || {
            let finished = self.commands.run(&words).await;
            if finished.exit == 0 { Ok(()) } else { Err(finished.stderr) }
        })
        .await;
    }

    /// Waits until standard error contains `words`. It is written by another thread than standard
    /// output, so a note can appear after output that was printed later.
    async fn expect_note(&self, words: &str) {
        until(&format!("the note {words:?}"), async || {
            let text = self.process.stderr();
            if text.contains(words) { Ok(()) } else { Err(text) }
        })
        .await;
    }

    /// Ends the command, calls `meanwhile`, and starts it again. Waits until the second node leads or
    /// follows, and has the key `k`.
    async fn continue_after(&mut self, meanwhile: impl FnOnce()) {
        self.process.signal(Signal::Terminate);
        assert_eq!(self.process.exit_code().await, 0, "{}", self.process.stderr());
        meanwhile();
        for name in ["dev.out", "dev.err"] {
            fs::remove_file(self.commands.directory().join(name)).expect("it exists");
        }
        self.process = run(&self.commands, &self.base_port);
        // If the election takes long, the leader is named on a later line.
        self.expect_output(&["up after"]).await;
        self.expect_output(&[" leads"]).await;
        let response = self.nodes[1].client().get("k").until_available().await;
        response.expect_status(200);
    }
}

#[tokio::test]
async fn the_cluster_continues_after_a_removal_an_addition_and_the_loss_of_a_removed_directory() {
    let mut dev = Dev::start().await;
    writes(&dev.nodes[1].client(), "k", "kept").await;
    dev.change_members(&["member", "remove", "n1", "--force"]).await;
    dev.expect_output(&["n1 was removed from the cluster"]).await;
    let removed = dev.nodes[0].clone();

    dev.continue_after(|| {}).await;
    let stdout = dev.process.stdout();
    assert!(stdout.contains("2 nodes are up") && !stdout.contains(&removed.client_url), "{stdout}");
    dev.expect_note("n1 was removed from the cluster, so it is not started").await;

    let [clients, peers] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let data_dir = dev.commands.directory().join("n4").display().to_string();
    let serve =
        ["serve", "--name", "n4", "--data-dir", &data_dir, "--join", &dev.nodes[1].client_url];
    let _added = dev
        .commands
        .start(&[&serve[..], &["--client-addr", &clients, "--peer-addr", &peers]].concat());
    until("the new member", async || {
        let view = dev.nodes[1].client().cluster().await.map_err(|error| error.to_string())?.text();
        if view.contains("\"n4\"") { Ok(()) } else { Err(view) }
    })
    .await;
    dev.continue_after(|| fs::remove_dir_all(&removed.data_dir).expect("it exists")).await;
    dev.expect_note("n1 is not a member").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn on_a_terminal_status_and_detector_show_details_only_with_verbose() {
    let Some(python) = or_skip(find_program("MAINSTAY_TEST_PYTHON", "python3")) else { return };
    let dev = Dev::start().await;
    let on_a_terminal = |words: &[&str]| {
        let mut command = Command::new(&python);
        command.args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])", PROGRAM]).args(words);
        let output = command.args(["--endpoints", &dev.nodes[0].client_url]).output();
        String::from_utf8(output.expect("python3 starts").stdout).expect("is text")
    };
    let status = on_a_terminal(&["status"]);
    assert!(status.lines().last().is_some_and(|line| line.starts_with("n3 ")), "{status}");
    assert!(
        on_a_terminal(&["status", "--verbose"]).contains("REVISION")
            && !status.contains("REVISION")
    );
    let detector = on_a_terminal(&["detector"]);
    assert!(detector.starts_with("TERM") && !detector.contains("PHI"), "{detector}");
    assert!(on_a_terminal(&["detector", "--verbose"]).contains("PHI"));
}
