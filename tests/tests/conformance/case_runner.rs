//! Executes a case on one system and formats the answers as lines.
//!
//! Each case starts with an empty store and with relative revisions. Answers without a defined
//! order are sorted: the events on a stream are grouped by watch.

use std::collections::BTreeMap;

use prost_reflect::{DynamicMessage, ReflectMessage as _, Value};

use crate::{
    case_format::{Action, Case},
    etcdctl,
    etcdctl::RunningCommand,
    grpc_client::{Call, Came},
    http_calls, message_text,
    system_under_test::Side,
};

/// The id of the watch whose event proves that all others have sent their earlier events.
const BARRIER_WATCH: i64 = 999;

/// The key of that event. Events of other watches for this key are ignored.
const BARRIER_KEY: &str = "~barrier";

/// The key that marks the end of the events of a random history.
const MARK_KEY: &str = "~mark";

/// The state of a case on one system.
pub(crate) struct Stage<'a> {
    side: &'a Side,
    node: usize,
    base: i64,
    running: BTreeMap<String, Running>,
    marks: usize,
}

/// A call or command that runs during several steps.
enum Running {
    Call(Stream),
    Command(RunningCommand),
}

/// A call, with the answers that were received but not requested by a step yet.
struct Stream {
    call: Call,
    waiting: Vec<(i64, String)>,
    has_barrier: bool,
}

impl<'a> Stage<'a> {
    /// Empties the store, and prepares requests through node `node`.
    pub(crate) async fn set(side: &'a Side, node: usize) -> Self {
        let base = clean(side).await;
        let node = node % side.nodes.len();
        // A watch is answered from the node's own state. After a linearizable read, a follower has
        // applied the clean-up.
        let _read = side.nodes[node].call("KV/Range", r#"key: "a""#, base).await;
        Self { side, node, base, running: BTreeMap::new(), marks: 0 }
    }

    /// Executes a case and returns the lines of each step.
    pub(crate) async fn play(mut self, case: &Case) -> Vec<Vec<String>> {
        let mut all = Vec::new();
        for step in &case.steps {
            let lines = self.step(&step.action).await;
            all.push(lines.into_iter().map(|line| shortened(&line)).collect());
        }
        all
    }

    /// Calls a method through the next node and returns the lines of its answer.
    pub(crate) async fn call_next_node(&mut self, method: &str, message: &str) -> Vec<String> {
        self.node = (self.node + 1) % self.side.nodes.len();
        self.call(method, message).await
    }

    /// Executes a step and returns the lines of its answer.
    pub(crate) async fn step(&mut self, action: &Action) -> Vec<String> {
        match action {
            Action::Call { method, message } => self.call(method, &lengthened(message)).await,
            Action::Open { name, method, message } => {
                let mut call = self.side.nodes[self.node].begin(method);
                if let Some(message) = message {
                    call.send(&lengthened(message), self.base);
                }
                let stream = Stream { call, waiting: Vec::new(), has_barrier: false };
                self.running.insert(name.clone(), Running::Call(stream));
                Vec::new()
            }
            Action::OpenCommand { name, words } => {
                let command = RunningCommand::start(&self.words(words), self.base);
                self.running.insert(name.clone(), Running::Command(command));
                Vec::new()
            }
            Action::Send { name, message } => {
                let base = self.base;
                self.stream(name).call.send(&lengthened(message), base);
                Vec::new()
            }
            Action::Take { name, lines } => self.take(name, *lines).await,
            Action::Settle { name } => self.settle(name).await,
            Action::Quiet { name } => {
                let base = self.base;
                let stream = self.stream(name);
                let soon = stream.call.next_soon().await;
                stream.keep(soon, base);
                stream.lines(usize::MAX)
            }
            Action::Progress { name } => self.progress(name).await,
            Action::Close { name } => self.close(name).await,
            Action::Http { verb, path, body, lines } => {
                let url = format!("http://{}{path}", self.side.addresses[self.node]);
                http_calls::call((verb, &url), body, *lines, self.base).await
            }
            Action::Command { words, input } => {
                etcdctl::run(&self.words(words), input, self.base).await
            }
        }
    }

    /// Whether a call with this name is running.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.running.contains_key(name)
    }

    /// All events on a stream so far. Its watch 0 must cover all keys from some key on.
    pub(crate) async fn told_until_now(&mut self, name: &str) -> Vec<String> {
        self.marks += 1;
        let (base, mark) = (self.base, format!("value:\"{}\"", self.marks));
        let put = format!("key: \"{MARK_KEY}\" value: \"{}\"", self.marks);
        self.side.nodes[self.node].answer("KV/Put", &put).await;
        let stream = self.stream(name);
        let has_come = |(watch, line): &(i64, String)| {
            *watch == 0 && line.contains(MARK_KEY) && line.contains(&mark)
        };
        while !stream.waiting.iter().any(has_come) {
            let came = stream.call.next().await;
            assert!(!matches!(came, Came::Nothing), "{name} does not tell what was just written");
            if !stream.keep(came, base) {
                break;
            }
        }
        stream.lines(usize::MAX)
    }

    /// The current revision as a relative one.
    pub(crate) async fn revision(&self) -> i64 {
        let now = self.side.nodes[self.node].answer("KV/Range", r#"key: "any""#).await;
        message_text::relative(message_text::number(&now, &["header", "revision"]), self.base)
    }

    async fn call(&self, method: &str, message: &str) -> Vec<String> {
        let came = self.side.nodes[self.node].call(method, message, self.base).await;
        came.into_iter().flat_map(|came| told(came, self.base)).map(|(_watch, line)| line).collect()
    }

    async fn take(&mut self, name: &str, lines: usize) -> Vec<String> {
        let base = self.base;
        if let Some(Running::Command(command)) = self.running.get_mut(name) {
            return command.take(lines).await;
        }
        let stream = self.stream(name);
        while stream.waiting.len() < lines {
            let came = stream.call.next().await;
            // The frequency of progress notifications is not defined, so they are ignored.
            if unasked_progress(&came).is_none() && !stream.keep(came, base) {
                break;
            }
        }
        stream.lines(lines)
    }

    async fn progress(&mut self, name: &str) -> Vec<String> {
        let (base, node) = (self.base, self.side.nodes[self.node].clone());
        let now = node.answer("KV/Range", r#"key: "any""#).await;
        let now = message_text::number(&now, &["header", "revision"]);
        let stream = self.stream(name);
        loop {
            let came = stream.call.next().await;
            match unasked_progress(&came) {
                Some(earlier) if earlier < now => {}
                Some(_all) => {
                    stream.keep(came, base);
                    break;
                }
                None if stream.keep(came, base) => {}
                None => break,
            }
        }
        stream.lines(usize::MAX)
    }

    async fn settle(&mut self, name: &str) -> Vec<String> {
        let (base, node) = (self.base, self.side.nodes[self.node].clone());
        let stream = self.stream(name);
        if !stream.has_barrier {
            stream.has_barrier = true;
            let watch = format!("key: \"{BARRIER_KEY}\" watch_id: {BARRIER_WATCH}");
            stream.call.send(&format!("create_request {{ {watch} }}"), base);
            stream.keep_until_barrier(base).await;
        }
        node.answer("KV/Put", &format!("key: \"{BARRIER_KEY}\"")).await;
        stream.keep_until_barrier(base).await;
        stream.lines(usize::MAX)
    }

    async fn close(&mut self, name: &str) -> Vec<String> {
        match self.running.remove(name) {
            Some(Running::Call(mut stream)) => {
                for came in stream.call.finish().await {
                    stream.waiting.extend(told(came, self.base));
                }
                stream.waiting.into_iter().map(|(_watch, line)| line).collect()
            }
            Some(Running::Command(command)) => command.end().await,
            None => panic!("nothing is called {name}"),
        }
    }

    fn stream(&mut self, name: &str) -> &mut Stream {
        match self.running.get_mut(name) {
            Some(Running::Call(stream)) => stream,
            _ => panic!("no call is called {name}"),
        }
    }

    /// The arguments of a command, with the endpoint of the node, which also replaces `ADDRESS`.
    fn words(&self, words: &[String]) -> Vec<String> {
        let (program, rest) = words.split_first().expect("a command has words");
        let address = &self.side.addresses[self.node];
        let word = |word: &String| {
            http_calls::with_revisions(&word.replace("ADDRESS", address), self.base)
        };
        let mut all = vec![program.clone(), format!("--endpoints={address}")];
        all.extend(rest.iter().map(word));
        all
    }
}

impl Stream {
    /// Stores an event. Returns whether more can follow.
    fn keep(&mut self, came: Came, base: i64) -> bool {
        let goes_on = matches!(came, Came::Answer(_));
        self.waiting.extend(told(came, base));
        goes_on
    }

    /// Stores events until the next message of the barrier watch.
    async fn keep_until_barrier(&mut self, base: i64) {
        loop {
            let came = self.call.next().await;
            let passed_over = unasked_progress(&came).is_some();
            if is_of_barrier(&came) || !(passed_over || self.keep(came, base)) {
                return;
            }
        }
    }

    /// Takes up to `count` stored lines, grouped by watch.
    fn lines(&mut self, count: usize) -> Vec<String> {
        let count = count.min(self.waiting.len());
        let mut taken: Vec<_> = self.waiting.drain(..count).collect();
        taken.sort_by_key(|(watch, _line)| *watch);
        taken.into_iter().map(|(_watch, line)| line).collect()
    }
}

/// Deletes all keys and leases and compacts the store. Returns the revision.
async fn clean(side: &Side) -> i64 {
    let node = &side.nodes[0];
    let leases = node.answer("Lease/LeaseLeases", "").await;
    if let Some(Value::List(leases)) = leases.get_field_by_name("leases").as_deref() {
        for lease in leases.iter().filter_map(Value::as_message) {
            let id = message_text::number(lease, &["ID"]);
            // The lease may have expired in the meantime.
            let _gone = node.call("Lease/LeaseRevoke", &format!("ID: {id}"), 0).await;
        }
    }
    let all = r#"key: "\0" range_end: "\0""#;
    let deleted = node.answer("KV/DeleteRange", all).await;
    let revision = message_text::number(&deleted, &["header", "revision"]);
    // Refused if there was no write since the last compaction.
    let _compacted = node.call("KV/Compact", &format!("revision: {revision}"), 1_000).await;
    revision
}

/// Formats an event as lines, each with the id of its watch.
fn told(came: Came, base: i64) -> Vec<(i64, String)> {
    match came {
        Came::Answer(answer) if answer.descriptor().name() == "WatchResponse" => {
            told_by_watch(&answer, base)
        }
        Came::Answer(answer) => {
            vec![(0, format!("= {}", message_text::write(answer, base)).trim_end().to_owned())]
        }
        Came::Refusal(status) => {
            let text = format!("! {:?} {}", status.code(), status.message());
            vec![(i64::MAX, text.trim_end().to_owned())]
        }
        Came::End => vec![(i64::MAX, "end".to_owned())],
        Came::Nothing => vec![(i64::MAX, "nothing more".to_owned())],
    }
}

/// One line for each event, because the number of events in a message is not defined.
fn told_by_watch(answer: &DynamicMessage, base: i64) -> Vec<(i64, String)> {
    let watch = message_text::number(answer, &["watch_id"]);
    let events = answer.get_field_by_name("events");
    let events = match events.as_deref() {
        Some(Value::List(events)) if !events.is_empty() => events,
        _ => return vec![(watch, format!("= {}", message_text::write(answer.clone(), base)))],
    };
    let reached = message_text::number(answer, &["header", "revision"]);
    let line = |event: &DynamicMessage| {
        let late = message_text::number(event, &["kv", "mod_revision"]) > reached;
        let late = if late { " later than its header" } else { "" };
        format!("= {watch}: {}{late}", message_text::write(event.clone(), base))
    };
    let barrier = format!("key:\"{BARRIER_KEY}\"");
    let lines = events.iter().filter_map(Value::as_message).map(line);
    lines.filter(|line| !line.contains(&barrier)).map(|line| (watch, line)).collect()
}

/// The revision of an automatic progress notification.
fn unasked_progress(came: &Came) -> Option<i64> {
    let Came::Answer(answer) = came else { return None };
    let is_empty = |field: &str| {
        let number = answer.get_field_by_name(field);
        number.as_deref().is_none_or(|value| match value {
            Value::List(all) => all.is_empty(),
            value => *value == Value::Bool(false),
        })
    };
    let is_progress = answer.descriptor().name() == "WatchResponse"
        && message_text::number(answer, &["watch_id"]) >= 0
        && ["created", "canceled", "events"].iter().all(|field| is_empty(field));
    is_progress.then(|| message_text::number(answer, &["header", "revision"]))
}

fn is_of_barrier(came: &Came) -> bool {
    match came {
        Came::Answer(answer) => message_text::number(answer, &["watch_id"]) == BARRIER_WATCH,
        _ => false,
    }
}

/// Expands `%x*700000%` in a message to that many letters.
fn lengthened(text: &str) -> String {
    let mut parts = text.split('%');
    let mut long = parts.next().unwrap_or_default().to_owned();
    for (at, part) in parts.enumerate() {
        match part.split_once('*').filter(|_| at % 2 == 0) {
            Some((letter, count)) => {
                long += &letter.repeat(count.parse().expect("a count follows the asterisk"));
            }
            None => long += part,
        }
    }
    long
}

/// The reverse of [`lengthened`], to keep the output readable.
fn shortened(text: &str) -> String {
    const LONG: usize = 60;
    let mut short = String::new();
    let mut rest = text;
    while let Some(letter) = rest.chars().next() {
        let after = rest.trim_start_matches(letter);
        let run = &rest[..rest.len() - after.len()];
        if run.len() > LONG {
            short += &format!("%{letter}*{}%", run.len());
        } else {
            short += run;
        }
        rest = after;
    }
    short
}
