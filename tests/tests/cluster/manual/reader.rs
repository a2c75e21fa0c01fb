//! Follows a guide block by block, so that a test can prepare each block and check its effect.

use std::thread;

use mainstay_tests::{
    CommandBlock, CommandOutput, RunbookPage, RunbookRunner, single_spaced, until,
};

pub(super) const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// A reader of one guide. The test fails if it drops the reader before every block has been run.
pub(super) struct GuideReader {
    text: String,
    /// The page, with only the blocks that have not been run yet.
    left: RunbookPage,
}

impl GuideReader {
    /// Opens the page at the path `name` below `docs/`.
    pub(super) fn open(name: &str) -> Self {
        Self::of_text(name, RunbookPage::text_of(name))
    }

    /// Opens only the sections of that page with these headings.
    pub(super) fn open_sections(name: &str, headings: &[&str]) -> Self {
        Self::of_text(name, RunbookPage::text_of_sections(name, headings))
    }

    fn of_text(name: &str, text: String) -> Self {
        Self { left: RunbookPage::parse(name, &text), text }
    }

    /// Runs the first remaining block that contains `words`, and returns the output of its commands.
    pub(super) async fn run(
        &mut self,
        runner: &mut RunbookRunner,
        words: &str,
    ) -> Vec<CommandOutput> {
        self.run_and_see(runner, words, &[]).await
    }

    /// Like [`Self::run`], but the guide must show all of `shown`, and the last command must print it.
    pub(super) async fn run_and_see(
        &mut self,
        runner: &mut RunbookRunner,
        words: &str,
        shown: &[&str],
    ) -> Vec<CommandOutput> {
        let mut step = self.take(words);
        step.prints = shown.iter().map(|words| (*words).to_owned()).collect();
        assert!(step.is_printed_in(&self.text), "{} does not show {shown:?}", self.left.name);
        // The ports of the manual begin with 23, and those of the tests never do.
        let commands = runner.replaced(&step.commands.join("\n"));
        assert!(
            !commands.contains(":23") && !commands.contains("s3://"),
            "the test must replace the addresses in: {commands}"
        );
        runner.follow_step(&self.left.name, &step).await
    }

    fn take(&mut self, words: &str) -> CommandBlock {
        let at = self.left.steps.iter().position(|step| step.commands.join("\n").contains(words));
        let at = at.unwrap_or_else(|| panic!("{} has no further {words:?}", self.left.name));
        self.left.steps.remove(at)
    }

    /// The first block in `language` that contains `words`.
    pub(super) fn block(&self, language: &str, words: &str) -> &str {
        let fenced = self.text.split("```").skip(1).step_by(2);
        let mut blocks = fenced.filter_map(|it| it.strip_prefix(language)?.strip_prefix('\n'));
        let found = blocks.find(|block| block.contains(words));
        found.unwrap_or_else(|| panic!("{} has no {language} with {words:?}", self.left.name))
    }

    /// Adds the block of options that contains `words` to the file of every node.
    pub(super) fn configure_all_nodes(&self, runner: &RunbookRunner, words: &str) {
        for name in NODES {
            runner.set_options(name, self.block("toml", words));
        }
    }

    /// Checks that the guide shows `words`, and that `output` has them.
    pub(super) fn assert_shown(&self, output: &str, words: &str) {
        assert!(self.text.contains(words), "{} does not show {words:?}", self.left.name);
        assert!(output.contains(words), "{words:?} is missing in: {output}");
    }
}

impl Drop for GuideReader {
    fn drop(&mut self) {
        let lines: Vec<_> = self.left.steps.iter().map(|step| step.line).collect();
        assert!(
            lines.is_empty() || thread::panicking(),
            "{}: the blocks at the lines {lines:?} were not run",
            self.left.name
        );
    }
}

/// Starts the three nodes and waits until each serves requests. It writes nothing, because that
/// would change the revisions that the guides show.
pub(super) async fn start_cluster(runner: &mut RunbookRunner) {
    for name in NODES {
        runner.start(name);
    }
    wait_until_all_serve(runner).await;
}

pub(super) async fn wait_until_all_serve(runner: &RunbookRunner) {
    for name in NODES {
        let client = runner.client(name);
        client.get("absent").until_available().await.expect_status(404);
        client.wait_for_newest_format().await;
    }
}

/// Repeats a command until it prints `words`, however its columns are spaced. Returns its output.
pub(super) async fn wait_for_output(runner: &RunbookRunner, command: &str, words: &str) -> String {
    until(&format!("{words:?} from {command}"), async || {
        let CommandOutput { stdout, stderr, .. } = runner.run(command).await;
        let printed = single_spaced(&stdout);
        if printed.contains(words) { Ok(stdout) } else { Err(stdout + &stderr) }
    })
    .await
}
