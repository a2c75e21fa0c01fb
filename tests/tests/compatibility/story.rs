//! The format of the files in `stories/`.
//!
//! ```text
//! variations plain keyed          the variations in which the file is played
//! story a lock is released        the stories follow each other on the same nodes
//! start n1 --archive ${dir}/a     starts a node, as a new cluster unless it has --join
//! stop n1
//! unpack format-3                 extracts this stored example into ${dir}/format-3
//! PUT /v1/kv/a value              a request, with the rest of the line as its body
//! $ put a value                   a command, which gets --output json
//!   header If-Match: "7"          the indented lines belong to the request or command above
//!   keep token /holders/0/token   makes a part of the answer available as ${token}
//!   until "role":"standby"        repeats it until the answer contains this text
//! ```
//!
//! These words may precede a request or a command:
//!
//! | word | meaning |
//! |---|---|
//! | `@n2` | it goes to this node instead of `n1` |
//! | `shape` | only the names and types of the answer's fields are compared |
//! | `eventually` | it is repeated while the nodes are not ready for it |
//! | `failing` | it cannot succeed here, and its failure is compared |
//! | `local` | the command has no options for a connection, and gets `--output json` only if it says so |
//! | `files` | the command reads what the nodes have stored, so it is always run with their binary |
//! | `running` | the command does not exit; its first output is compared, and it ends with the story |
//!
//! `${n1}`, `${n1.peer}` and `${n1.data}` are the URL, peer address and data directory of a node,
//! `${dir}` is a directory, `${ports}` the first of some free ports, and `${base64:TEXT}` is encoded.
//! The file `${dir}/root-user` has the credentials of `root`.
//! In a command, `~` stands for a space within a word.

use std::fs;

use super::{release::directory, variation::Variation};

/// The names of all files.
pub(super) const FILES: [&str; 6] = ["store", "gateway", "users", "cluster", "sites", "local"];

pub(super) struct StoryFile {
    pub(super) variations: Vec<Variation>,
    pub(super) stories: Vec<Story>,
}

pub(super) struct Story {
    pub(super) title: String,
    pub(super) steps: Vec<Step>,
}

pub(super) enum Step {
    Start { node: usize, options: String },
    Stop { node: usize },
    Unpack { name: String },
    Call(Call),
}

/// A request or a command.
#[derive(Default)]
pub(super) struct Call {
    /// `METHOD PATH BODY`, or `$` and the words of the command.
    pub(super) text: String,
    pub(super) node: usize,
    pub(super) compares_shape: bool,
    pub(super) waits: bool,
    pub(super) is_failing: bool,
    pub(super) is_local: bool,
    pub(super) reads_files: bool,
    pub(super) keeps_running: bool,
    pub(super) headers: Vec<(String, String)>,
    /// The names of variables, with the JSON pointers to their values.
    pub(super) kept: Vec<(String, String)>,
    pub(super) awaited_text: Option<String>,
}

impl StoryFile {
    pub(super) fn read(name: &str) -> Self {
        let text = fs::read_to_string(directory().join(format!("stories/{name}.txt")));
        let mut file = Self { variations: Vec::new(), stories: Vec::new() };
        for line in text.expect("the file exists").lines() {
            if !line.is_empty() && !line.starts_with('#') {
                file.add(line).unwrap_or_else(|| panic!("{name}.txt has a wrong line: {line}"));
            }
        }
        file
    }

    /// All requests and commands, each with the numbers of its story and its step.
    pub(super) fn calls(&self) -> impl Iterator<Item = (usize, usize, &Call)> {
        self.stories.iter().enumerate().flat_map(|(story, Story { steps, .. })| {
            steps.iter().enumerate().filter_map(move |(step, one)| match one {
                Step::Call(call) => Some((story, step, call)),
                Step::Start { .. } | Step::Stop { .. } | Step::Unpack { .. } => None,
            })
        })
    }

    /// Whether it has a command that connects to a node.
    pub(super) fn has_remote_commands(&self) -> bool {
        self.calls().any(|(_story, _step, call)| call.command().is_some() && !call.is_local)
    }

    fn add(&mut self, line: &str) -> Option<()> {
        let (word, rest) = line.trim_start().split_once(' ')?;
        let step = match word {
            "variations" => {
                self.variations = rest.split(' ').map(Variation::named).collect();
                return Some(());
            }
            "story" => {
                self.stories.push(Story { title: rest.to_owned(), steps: Vec::new() });
                return Some(());
            }
            _ if line.starts_with(' ') => {
                let Step::Call(call) = self.stories.last_mut()?.steps.last_mut()? else {
                    return None;
                };
                return call.add_detail(word, rest);
            }
            "start" => {
                let (name, options) = rest.split_once(' ').unwrap_or((rest, ""));
                Step::Start { node: node_number(name)?, options: options.to_owned() }
            }
            "unpack" => Step::Unpack { name: rest.to_owned() },
            "stop" => Step::Stop { node: node_number(rest)? },
            _ => Step::Call(Call::parse(line)?),
        };
        self.stories.last_mut().map(|story| story.steps.push(step))
    }
}

impl Call {
    /// The words of a command; `None` for a request.
    pub(super) fn command(&self) -> Option<&str> {
        self.text.strip_prefix("$ ")
    }

    fn parse(mut line: &str) -> Option<Self> {
        let mut call = Self::default();
        loop {
            let (word, rest) = line.split_once(' ')?;
            match word {
                "$" | "GET" | "PUT" | "POST" | "DELETE" => {
                    return Some(Self { text: line.to_owned(), ..call });
                }
                "shape" => call.compares_shape = true,
                "eventually" => call.waits = true,
                "failing" => call.is_failing = true,
                "local" => call.is_local = true,
                "files" => call.reads_files = true,
                "running" => call.keeps_running = true,
                _ => call.node = node_number(word.strip_prefix('@')?)?,
            }
            line = rest;
        }
    }

    fn add_detail(&mut self, word: &str, rest: &str) -> Option<()> {
        let pair =
            |separator| rest.split_once(separator).map(|(one, other)| (one.into(), other.into()));
        match word {
            "header" => self.headers.push(pair(": ")?),
            "keep" => self.kept.push(pair(" ")?),
            "until" => (self.waits, self.awaited_text) = (true, Some(rest.to_owned())),
            _ => return None,
        }
        Some(())
    }
}

/// The index of the node `n1`, `n2` and so on.
fn node_number(name: &str) -> Option<usize> {
    name.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1)
}
