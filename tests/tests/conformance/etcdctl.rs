//! Runs commands of etcd's own client, and captures their output and exit codes.
//!
//! Times, ids and addresses in the output are replaced, because they always differ.

use std::{
    fs::File,
    io::{Seek as _, SeekFrom, Write as _},
    path::PathBuf,
};

use mainstay_tests::{Process, Signal, find_program, temporary_directory, until};
use tempfile::TempDir;

use crate::conformance::message_text::relative;

/// A running command.
pub(crate) struct RunningCommand {
    process: Process,
    base: i64,
    taken: usize,
    _directory: TempDir,
}

/// The path of `etcdctl`, if it is installed.
///
/// # Errors
/// Why it is not available.
pub(crate) fn etcdctl() -> Result<PathBuf, String> {
    find_program("ETCDCTL", "etcdctl")
}

/// Runs a command until its end. Returns its output, and its exit code if that is not 0.
pub(crate) async fn run(args: &[String], input: &str, base: i64) -> Vec<String> {
    let (mut process, _directory) = start(args, input);
    let lines = finished(&mut process, base).await;
    let shows_columns = args.iter().any(|word| word == "endpoint" || word == "member");
    if !shows_columns {
        return lines;
    }
    let mut shapes: Vec<_> = lines.iter().map(|line| shape(line)).collect();
    // The rows of three members are merged into one, because etcd has a single member.
    shapes.dedup();
    shapes
}

impl RunningCommand {
    /// Starts a command.
    pub(crate) fn start(args: &[String], base: i64) -> Self {
        let (process, directory) = start(args, "");
        Self { process, base, taken: 0, _directory: directory }
    }

    /// Waits for the next `lines` lines of output.
    pub(crate) async fn take(&mut self, lines: usize) -> Vec<String> {
        let (from, to) = (self.taken, self.taken + lines);
        let process = &self.process;
        let all = until(&format!("{to} lines"), async || {
            let stdout = process.stdout();
            let complete = stdout.bytes().filter(|byte| *byte == b'\n').count();
            if complete >= to { Ok(stdout) } else { Err(stdout + &process.stderr()) }
        })
        .await;
        self.taken = to;
        all.lines().take(to).skip(from).map(|text| line(text, self.base)).collect()
    }

    /// Ends the command and returns its remaining output. It uses SIGTERM instead of SIGINT,
    /// because a Go program ignores SIGINT if its parent does, which is the case for all background
    /// processes of a shell without job control.
    pub(crate) async fn end(mut self) -> Vec<String> {
        self.process.signal(Signal::Terminate);
        let lines = finished(&mut self.process, self.base).await;
        lines.into_iter().skip(self.taken).collect()
    }
}

fn start(args: &[String], input: &str) -> (Process, TempDir) {
    let directory = temporary_directory();
    let (program, args) = args.split_first().expect("a command has words");
    assert_eq!(program, "etcdctl", "cases know no other command");
    let program = etcdctl().expect("whoever plays such a case has looked");
    let mut file = File::options()
        .create_new(true)
        .read(true)
        .write(true)
        .open(directory.path().join("in"))
        .expect("the directory is ours");
    file.write_all(input.as_bytes()).expect("the directory is ours");
    file.seek(SeekFrom::Start(0)).expect("a file can be read again");
    let (stdout, stderr) = (directory.path().join("out"), directory.path().join("err"));
    let process = Process::start_with_input(&program, args, file, &stdout, &stderr);
    (process, directory)
}

async fn finished(process: &mut Process, base: i64) -> Vec<String> {
    let code = process.exit_code().await;
    let mut lines: Vec<_> = process.stdout().lines().map(|text| line(text, base)).collect();
    lines.extend(process.stderr().lines().filter_map(|text| error_output(text, base)));
    if code != 0 {
        lines.push(format!("! exit {code}"));
    }
    lines
}

/// Replaces each column by the type of its content, because the values always differ.
fn shape(line: &str) -> String {
    let kind = |column: &str| {
        match column.trim() {
            "" => "",
            "true" | "false" => "BOOL",
            number if number.contains(|letter: char| letter.is_ascii_digit()) => "NUMBER",
            _ => column,
        }
        .trim()
        .to_owned()
    };
    line.split(", ").map(kind).collect::<Vec<_>>().join(", ")
}

fn line(text: &str, base: i64) -> String {
    format!("= {}", replaced(text, base)).trim_end().to_owned()
}

/// A line of standard error; `None` for lines of the client's own log.
fn error_output(text: &str, base: i64) -> Option<String> {
    let is_log = text.starts_with('{') && text.contains("\"level\"");
    (!is_log).then(|| format!("! {}", replaced(text, base)).trim_end().to_owned())
}

/// Replaces the parts of a line that always differ.
fn replaced(text: &str, base: i64) -> String {
    if text.starts_with("\"RaftTerm\"") {
        return "\"RaftTerm\" : TERM".to_owned();
    }
    let of_revisions = text.contains("evision");
    let word = |word: &str| match word.parse() {
        Ok(revision) if of_revisions => relative(revision, base).to_string(),
        _ => without_ids(&without_times(word)),
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

fn without_times(word: &str) -> String {
    let inner = word.trim_matches(|letter: char| !letter.is_ascii_alphanumeric());
    if inner.contains("127.0.0.1:") {
        word.replacen(inner, "ADDRESS", 1)
    } else if is_duration(inner) || inner.starts_with("remaining(") {
        word.replacen(inner, "TIME", 1)
    } else {
        word.to_owned()
    }
}

/// Replaces long hexadecimal numbers, which are ids assigned by the server.
fn without_ids(word: &str) -> String {
    const SHORTEST: usize = 12;
    let mut kept = String::new();
    let mut run = String::new();
    for letter in word.chars().chain(['\0']) {
        if letter.is_ascii_hexdigit() {
            run.push(letter);
            continue;
        }
        kept += if run.len() < SHORTEST { &run } else { "ID" };
        run.clear();
        if letter != '\0' {
            kept.push(letter);
        }
    }
    kept
}

fn is_duration(text: &str) -> bool {
    let number = ["ms", "µs", "s"].iter().find_map(|unit| text.strip_suffix(unit));
    number.is_some_and(|number| number.contains('.') && number.parse::<f64>().is_ok())
}
