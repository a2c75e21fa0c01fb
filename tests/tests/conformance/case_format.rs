//! Parses the cases, which are text files with requests and expected responses.
//!
//! ```text
//! # A remark.
//! case a-put-tells-what-was-there            (`since 3.6.0`: not compared with an older etcd;
//!                                            `only here`: never compared with etcd)
//! KV/Put key: "a" value: "1"                 a call: method and message
//!   prev_kv: true                            (continued)
//!   = header { ... }                         its expected response (optional)
//!   ! NotFound etcdserver: ...               or its expected error
//! open w Watch/Watch                         starts a streaming call with the name w
//! w> create_request { key: "a" }             sends a message
//! w< 2                                       waits for two lines of responses
//! settle w                                   waits for all events of its watches
//! quiet w                                    shows the responses of a short time, normally none
//! progress w                                 waits for an automatic progress notification that
//!                                            covers all earlier revisions
//! half-close w                               ends the requests of the call
//! close w                                    ends the call and waits for all remaining responses
//! POST /v3/kv/range {"key":"YQ=="}           JSON; `POST/2` for the first two lines of a stream
//! GET /version
//! $ etcdctl txn                              a command; `open c $ ...` runs it in the background
//!   | input                                  its standard input
//! ```

use crate::conformance::system_under_test::Version;

/// A case.
#[derive(Debug)]
pub(crate) struct Case {
    /// Its name.
    pub(crate) name: String,
    /// The first version of etcd with this behaviour; `None` if no version has it.
    pub(crate) since: Option<Version>,
    /// The steps in order.
    pub(crate) steps: Vec<Step>,
}

/// A step of a case.
#[derive(Debug)]
pub(crate) struct Step {
    /// The line number of its beginning, from 1.
    pub(crate) line: usize,
    /// The text of the step.
    pub(crate) text: String,
    /// The parsed action.
    pub(crate) action: Action,
    /// The expected response, if the case contains one.
    pub(crate) expected: Option<Vec<String>>,
}

/// The action of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Calls a method and waits for its end.
    Call { method: String, message: String },
    /// Starts a call.
    Open { name: String, method: String, message: Option<String> },
    /// Starts a command.
    OpenCommand { name: String, args: Vec<String> },
    /// Sends a message.
    Send { name: String, message: String },
    /// Waits for lines of responses.
    Take { name: String, lines: usize },
    /// Waits until all watches of a call have sent all events so far.
    Settle { name: String },
    /// Returns the responses that arrive within a short time, normally none.
    Quiet { name: String },
    /// Waits for an automatic progress notification that covers all events so far.
    Progress { name: String },
    /// Ends a call.
    Close { name: String },
    /// Ends the requests of a call, whose responses go on.
    HalfClose { name: String },
    /// Sends an HTTP request. With `lines`, only that many lines of the response are read.
    Http { verb: String, path: String, body: String, lines: Option<usize> },
    /// Runs a command.
    Command { args: Vec<String>, input: String },
}

/// Parses the cases of a file.
///
/// # Panics
/// If a line is invalid.
pub(crate) fn cases(text: &str) -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    let mut raw: Option<UnparsedStep> = None;
    for (at, line) in text.lines().enumerate() {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        if line.starts_with(' ') {
            let raw = raw.as_mut().unwrap_or_else(|| panic!("line {}: no step before", at + 1));
            raw.continues(line.trim());
            continue;
        }
        finish(&mut cases, raw.take());
        if let Some(name) = line.strip_prefix("case ") {
            let (name, since) = since(name);
            assert!(cases.iter().all(|case| case.name != name), "{name} is there twice");
            cases.push(Case { name: name.to_owned(), since, steps: Vec::new() });
        } else {
            raw = Some(UnparsedStep::new(at + 1, line));
        }
    }
    finish(&mut cases, raw);
    cases
}

/// Splits the name of a case from the first version of etcd with this behaviour.
fn since(name: &str) -> (&str, Option<Version>) {
    if let Some(name) = name.strip_suffix(" only here") {
        return (name, None);
    }
    let (name, since) = name.split_once(" since ").unwrap_or((name, "3.4.0"));
    (name, Some(Version::parse(since).expect("a version is three numbers")))
}

fn finish(cases: &mut [Case], raw: Option<UnparsedStep>) {
    let Some(raw) = raw else { return };
    let step = raw.step();
    let line = step.line;
    let case = cases.last_mut().unwrap_or_else(|| panic!("line {line}: a step before any case"));
    case.steps.push(step);
}

/// A step that is being parsed.
struct UnparsedStep {
    line: usize,
    text: String,
    input: Vec<String>,
    expected: Vec<String>,
}

impl UnparsedStep {
    fn new(line: usize, text: &str) -> Self {
        Self { line, text: text.trim().to_owned(), input: Vec::new(), expected: Vec::new() }
    }

    fn continues(&mut self, line: &str) {
        if let Some(input) = line.strip_prefix('|') {
            self.input.push(input.strip_prefix(' ').unwrap_or(input).to_owned());
        } else if line.starts_with("= ") || line.starts_with("! ") || line == "." || line == "=" {
            self.expected.push(line.to_owned());
        } else {
            self.text.push(' ');
            self.text.push_str(line);
        }
    }

    fn step(self) -> Step {
        let Self { line, text, input, expected } = self;
        let expected = (!expected.is_empty()).then_some(expected);
        let action = action(&text, &input).unwrap_or_else(|| panic!("line {line}: {text:?}?"));
        Step { line, text, action, expected }
    }
}

fn action(text: &str, input: &[String]) -> Option<Action> {
    let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
    let rest = rest.trim();
    let name = rest.to_owned();
    if let Some(name) = first.strip_suffix('>') {
        return Some(Action::Send { name: name.to_owned(), message: rest.to_owned() });
    }
    if let Some(name) = first.strip_suffix('<') {
        return Some(Action::Take { name: name.to_owned(), lines: rest.parse().ok()? });
    }
    Some(match first {
        "open" => open(rest)?,
        "settle" => Action::Settle { name },
        "quiet" => Action::Quiet { name },
        "progress" => Action::Progress { name },
        "half-close" => Action::HalfClose { name },
        "close" => Action::Close { name },
        "$" => Action::Command { args: words(rest), input: with_newlines(input) },
        _ if first.starts_with("POST") || first == "GET" || first == "PUT" => {
            let (verb, lines) = first.split_once('/').unwrap_or((first, ""));
            let lines = if lines.is_empty() { None } else { Some(lines.parse().ok()?) };
            let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
            let (verb, path, body) = (verb.to_owned(), path.to_owned(), body.trim().to_owned());
            Action::Http { verb, path, body, lines }
        }
        method if method.contains('/') => {
            Action::Call { method: method.to_owned(), message: rest.to_owned() }
        }
        _ => return None,
    })
}

fn open(rest: &str) -> Option<Action> {
    let (name, rest) = rest.split_once(' ')?;
    let name = name.to_owned();
    if let Some(command) = rest.strip_prefix("$ ") {
        return Some(Action::OpenCommand { name, args: words(command) });
    }
    let (method, message) = match rest.split_once(' ') {
        Some((method, message)) => (method, Some(message.trim().to_owned())),
        None => (rest, None),
    };
    Some(Action::Open { name, method: method.to_owned(), message })
}

/// Splits a command line into words. Quotes group words.
fn words(text: &str) -> Vec<String> {
    let mut args = vec![String::new()];
    let mut quoted = false;
    for letter in text.chars() {
        match letter {
            '\'' => quoted = !quoted,
            ' ' if !quoted => args.push(String::new()),
            letter => args.last_mut().expect("there is always one").push(letter),
        }
    }
    args
}

fn with_newlines(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}
