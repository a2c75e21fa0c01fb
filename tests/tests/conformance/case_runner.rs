//! Executes a case on one system and formats the responses as lines.
//!
//! Each case starts with an empty store and with relative revisions. Responses without a defined
//! order are sorted: the events on a stream are grouped by watch.

use std::collections::BTreeMap;

use prost_reflect::{DynamicMessage, ReflectMessage as _, Value};

use crate::conformance::{
    case_format::{Action, Case},
    etcdctl,
    etcdctl::RunningCommand,
    grpc_client::{Call, CallEvent},
    http_calls, message_text,
    system_under_test::SystemUnderTest,
};

/// The id of the watch whose event proves that all others have sent their earlier events.
const BARRIER_WATCH: i64 = 999;

/// The key of that event. Events of other watches for this key are ignored.
const BARRIER_KEY: &str = "~barrier";

/// The key that marks the end of the events of a random history.
const MARK_KEY: &str = "~mark";

/// The state of a case on one system.
pub(crate) struct CaseRunner<'a> {
    system: &'a SystemUnderTest,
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

/// A call, with the responses that were received but not requested by a step yet.
struct Stream {
    call: Call,
    waiting: Vec<(i64, String)>,
    has_barrier: bool,
}

impl<'a> CaseRunner<'a> {
    /// Empties the store, and prepares requests through node `node`.
    pub(crate) async fn new(system: &'a SystemUnderTest, node: usize) -> Self {
        let base = clean(system).await;
        let node = node % system.nodes.len();
        // A watch is served from the node's own state. After a linearizable read, a follower has
        // applied the clean-up.
        let _read = system.nodes[node].call("KV/Range", r#"key: "a""#, base).await;
        Self { system, node, base, running: BTreeMap::new(), marks: 0 }
    }

    /// Executes a case and returns the lines of each step.
    pub(crate) async fn run_case(mut self, case: &Case) -> Vec<Vec<String>> {
        let mut all = Vec::new();
        for step in &case.steps {
            let lines = self.step(&step.action).await;
            all.push(lines.into_iter().map(|line| shortened(&line)).collect());
        }
        all
    }

    /// Calls a method through the next node and returns the lines of its response.
    pub(crate) async fn call_next_node(&mut self, method: &str, message: &str) -> Vec<String> {
        self.node = (self.node + 1) % self.system.nodes.len();
        self.call(method, message).await
    }

    /// Executes a step and returns the lines of its response.
    pub(crate) async fn step(&mut self, action: &Action) -> Vec<String> {
        match action {
            Action::Call { method, message } => self.call(method, &lengthened(message)).await,
            Action::Open { name, method, message } => {
                let mut call = self.system.nodes[self.node].begin(method);
                if let Some(message) = message {
                    call.send(&lengthened(message), self.base);
                }
                let stream = Stream { call, waiting: Vec::new(), has_barrier: false };
                self.running.insert(name.clone(), Running::Call(stream));
                Vec::new()
            }
            Action::OpenCommand { name, args } => {
                let command = RunningCommand::start(&self.words(args), self.base);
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
            Action::HalfClose { name } => {
                self.stream(name).call.end_requests();
                Vec::new()
            }
            Action::Close { name } => self.close(name).await,
            Action::Http { verb, path, body, lines } => {
                let url = format!("http://{}{path}", self.system.addresses[self.node]);
                http_calls::call((verb, &url), body, *lines, self.base).await
            }
            Action::Command { args, input } => {
                etcdctl::run(&self.words(args), input, self.base).await
            }
        }
    }

    /// Whether a call with this name is running.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.running.contains_key(name)
    }

    /// All events on a stream so far. Its watch 0 must cover all keys from some key on.
    pub(crate) async fn events_until_now(&mut self, name: &str) -> Vec<String> {
        self.marks += 1;
        let (base, mark) = (self.base, format!("value:\"{}\"", self.marks));
        let put = format!("key: \"{MARK_KEY}\" value: \"{}\"", self.marks);
        self.system.nodes[self.node].call_ok("KV/Put", &put).await;
        let stream = self.stream(name);
        let has_come = |(watch, line): &(i64, String)| {
            *watch == 0 && line.contains(MARK_KEY) && line.contains(&mark)
        };
        while !stream.waiting.iter().any(has_come) {
            let event = stream.call.next().await;
            assert!(
                !matches!(event, CallEvent::Nothing),
                "{name} does not tell what was just written"
            );
            if !stream.keep(event, base) {
                break;
            }
        }
        stream.lines(usize::MAX)
    }

    /// The current revision as a relative one.
    pub(crate) async fn revision(&self) -> i64 {
        let now = self.system.nodes[self.node].call_ok("KV/Range", r#"key: "any""#).await;
        message_text::relative(message_text::number(&now, &["header", "revision"]), self.base)
    }

    async fn call(&self, method: &str, message: &str) -> Vec<String> {
        let event = self.system.nodes[self.node].call(method, message, self.base).await;
        event
            .into_iter()
            .flat_map(|event| to_lines(event, self.base))
            .map(|(_watch, line)| line)
            .collect()
    }

    async fn take(&mut self, name: &str, lines: usize) -> Vec<String> {
        let base = self.base;
        if let Some(Running::Command(command)) = self.running.get_mut(name) {
            return command.take(lines).await;
        }
        let stream = self.stream(name);
        while stream.waiting.len() < lines {
            let event = stream.call.next().await;
            // The frequency of progress notifications is not defined, so they are ignored.
            if unasked_progress(&event).is_none() && !stream.keep(event, base) {
                break;
            }
        }
        stream.lines(lines)
    }

    async fn progress(&mut self, name: &str) -> Vec<String> {
        let (base, node) = (self.base, self.system.nodes[self.node].clone());
        let now = node.call_ok("KV/Range", r#"key: "any""#).await;
        let now = message_text::number(&now, &["header", "revision"]);
        let stream = self.stream(name);
        loop {
            let event = stream.call.next().await;
            match unasked_progress(&event) {
                Some(earlier) if earlier < now => {}
                Some(_all) => {
                    stream.keep(event, base);
                    break;
                }
                None if stream.keep(event, base) => {}
                None => break,
            }
        }
        stream.lines(usize::MAX)
    }

    async fn settle(&mut self, name: &str) -> Vec<String> {
        let (base, node) = (self.base, self.system.nodes[self.node].clone());
        let stream = self.stream(name);
        if !stream.has_barrier {
            stream.has_barrier = true;
            let watch = format!("key: \"{BARRIER_KEY}\" watch_id: {BARRIER_WATCH}");
            stream.call.send(&format!("create_request {{ {watch} }}"), base);
            stream.keep_until_barrier(base).await;
        }
        node.call_ok("KV/Put", &format!("key: \"{BARRIER_KEY}\"")).await;
        stream.keep_until_barrier(base).await;
        stream.lines(usize::MAX)
    }

    async fn close(&mut self, name: &str) -> Vec<String> {
        match self.running.remove(name) {
            Some(Running::Call(mut stream)) => {
                for event in stream.call.finish().await {
                    stream.waiting.extend(to_lines(event, self.base));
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
    fn words(&self, args: &[String]) -> Vec<String> {
        let (program, rest) = args.split_first().expect("a command has words");
        let address = &self.system.addresses[self.node];
        let word = |word: &String| {
            http_calls::with_revisions(&word.replace("ADDRESS", address), self.base)
        };
        let mut all = vec![program.clone(), format!("--endpoints={address}")];
        all.extend(["--dial-timeout=1m", "--command-timeout=1m"].map(str::to_owned));
        all.extend(rest.iter().map(word));
        all
    }
}

impl Stream {
    /// Stores an event. Returns whether more can follow.
    fn keep(&mut self, event: CallEvent, base: i64) -> bool {
        let goes_on = matches!(event, CallEvent::Response(_));
        self.waiting.extend(to_lines(event, base));
        goes_on
    }

    /// Stores events until the next message of the barrier watch.
    async fn keep_until_barrier(&mut self, base: i64) {
        loop {
            let event = self.call.next().await;
            let passed_over = unasked_progress(&event).is_some();
            if is_of_barrier(&event) || !(passed_over || self.keep(event, base)) {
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
async fn clean(system: &SystemUnderTest) -> i64 {
    let node = &system.nodes[0];
    let leases = node.call_ok("Lease/LeaseLeases", "").await;
    if let Some(Value::List(leases)) = leases.get_field_by_name("leases").as_deref() {
        for lease in leases.iter().filter_map(Value::as_message) {
            let id = message_text::number(lease, &["ID"]);
            // The lease may have expired in the meantime.
            let _gone = node.call("Lease/LeaseRevoke", &format!("ID: {id}"), 0).await;
        }
    }
    let all = r#"key: "\0" range_end: "\0""#;
    let deleted = node.call_ok("KV/DeleteRange", all).await;
    let revision = message_text::number(&deleted, &["header", "revision"]);
    // Refused if there was no write since the last compaction.
    let _compacted = node.call("KV/Compact", &format!("revision: {revision}"), 1_000).await;
    revision
}

/// Formats an event as lines, each with the id of its watch.
fn to_lines(event: CallEvent, base: i64) -> Vec<(i64, String)> {
    match event {
        CallEvent::Response(response) if response.descriptor().name() == "WatchResponse" => {
            watch_lines(&response, base)
        }
        CallEvent::Response(response) => {
            vec![(0, format!("= {}", message_text::write(response, base)).trim_end().to_owned())]
        }
        CallEvent::Refusal(status) => {
            let text = format!("! {:?} {}", status.code(), status.message());
            vec![(i64::MAX, text.trim_end().to_owned())]
        }
        CallEvent::End => vec![(i64::MAX, "end".to_owned())],
        CallEvent::Nothing => vec![(i64::MAX, "nothing more".to_owned())],
    }
}

/// One line for each event, because the number of events in a message is not defined.
fn watch_lines(response: &DynamicMessage, base: i64) -> Vec<(i64, String)> {
    let watch = message_text::number(response, &["watch_id"]);
    let events = response.get_field_by_name("events");
    let events = match events.as_deref() {
        Some(Value::List(events)) if !events.is_empty() => events,
        _ => return vec![(watch, format!("= {}", message_text::write(response.clone(), base)))],
    };
    let reached = message_text::number(response, &["header", "revision"]);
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
fn unasked_progress(event: &CallEvent) -> Option<i64> {
    let CallEvent::Response(response) = event else { return None };
    let is_empty = |field: &str| {
        let number = response.get_field_by_name(field);
        number.as_deref().is_none_or(|value| match value {
            Value::List(all) => all.is_empty(),
            value => *value == Value::Bool(false),
        })
    };
    let is_progress = response.descriptor().name() == "WatchResponse"
        && message_text::number(response, &["watch_id"]) >= 0
        && ["created", "canceled", "events"].iter().all(|field| is_empty(field));
    is_progress.then(|| message_text::number(response, &["header", "revision"]))
}

fn is_of_barrier(event: &CallEvent) -> bool {
    match event {
        CallEvent::Response(response) => {
            message_text::number(response, &["watch_id"]) == BARRIER_WATCH
        }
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
