//! Plays the stories of a file in one variation, on real processes.

use std::{collections::BTreeMap, fs};

use mainstay_tests::{
    Cluster, CommandLine, Process, Signal, WAIT_TIMEOUT, base64, free_port_range, http_client,
    until,
};
use serde_json::{Map, Value, json};

use super::{
    answer::{Answer, Answers, Identities, Position, Verdict, shape},
    release::directory,
    story::{Call, Step, StoryFile},
    variation::Variation,
};
use crate::cluster::released::unpack;

/// The most nodes of a file.
const NODES_MAX: usize = 5;

/// The statuses and exit codes that mean that the nodes are not ready yet.
const NOT_READY: [u16; 6] = [404, 409, 503, 1, 3, 4];

/// The headers that only some responses have, and that programs act on.
const COMPARED_HEADERS: [&str; 4] =
    ["etag", "mainstay-dry-run", "mainstay-repeated", "mainstay-staleness-ms"];

/// The binaries that a run uses.
#[derive(Clone, Copy)]
pub(super) struct Programs<'a> {
    pub(super) nodes: &'a str,
    pub(super) commands: &'a str,
}

/// An answer as it was received.
struct Received {
    status: u16,
    headers: Map<String, Value>,
    text: String,
}

/// What the variation adds to one call.
struct Sender {
    user: Option<&'static str>,
    idempotency_key: Option<String>,
    /// The session, and the number of the write.
    session: Option<(String, u64)>,
}

struct Player {
    variation: Variation,
    cluster: Cluster,
    command_line: CommandLine,
    /// For the commands that read stored data.
    nodes_command_line: CommandLine,
    variables: BTreeMap<String, String>,
    /// The session, and its last number.
    session: Option<(String, u64)>,
    /// The commands that run until the story ends.
    running: Vec<Process>,
    answers: Answers,
}

/// The answers to all calls of `file`. Its first story only starts the nodes.
pub(super) async fn play(
    programs: Programs<'_>,
    file: &StoryFile,
    variation: Variation,
) -> Answers {
    let mut player = Player::new(programs, variation).await;
    for (number, story) in file.stories.iter().enumerate() {
        if number == 1 {
            player.prepare_clients().await;
        }
        player.play_story(number, &story.steps).await;
    }
    player.answers
}

impl Player {
    async fn new(programs: Programs<'_>, variation: Variation) -> Self {
        let cluster = Cluster::planned(programs.nodes, NODES_MAX).await;
        fs::write(cluster.directory().join("root-user"), "root:root").expect("is written");
        let mut variables = BTreeMap::from([
            ("dir".to_owned(), cluster.directory().display().to_string()),
            ("ports".to_owned(), free_port_range(3, 10).to_string()),
        ]);
        for plan in (0..NODES_MAX).map(|node| &cluster[node].plan) {
            variables.insert(plan.name.clone(), plan.url());
            variables.insert(format!("{}.peer", plan.name), plan.peer_address());
            variables.insert(format!("{}.data", plan.name), plan.data_dir.display().to_string());
        }
        Self {
            variation,
            cluster,
            command_line: CommandLine::new(programs.commands),
            nodes_command_line: CommandLine::new(programs.nodes),
            variables,
            session: None,
            running: Vec::new(),
            answers: Answers::new(),
        }
    }

    /// Opens the session, or adds the users, that the variation needs.
    async fn prepare_clients(&mut self) {
        let client = self.cluster[0].client();
        if self.variation == Variation::Session {
            let opened = client.request("POST", "/v1/sessions").until_available().await.json();
            self.session = Some((opened["session"].as_str().expect("is an id").to_owned(), 0));
        }
        if self.variation.user(0).is_none() {
            return;
        }
        let users = ["root", "operator", "supervisor", "worker"];
        let keys = json!({"prefix": base64("app/")});
        let changes = users.map(|name| json!({"add_user": {"name": name, "password": name}}));
        for change in changes.into_iter().chain([
            json!({"add_role": {"name": "app"}}),
            json!({"grant_permission": {"role": "app", "permission": {"keys": keys, "access": "read_write"}}}),
            json!({"grant_role": {"user": "worker", "role": "app"}}),
            json!({"grant_role": {"user": "operator", "role": "root"}}),
            json!({"grant_role": {"user": "root", "role": "root"}}),
            json!({"enable": {}}),
        ]) {
            client.post("/v1/auth", &change).until_available().await.expect_status(200);
        }
    }

    async fn play_story(&mut self, story: usize, steps: &[Step]) {
        let (mut identities, mut was_rejected) = (Identities::default(), false);
        let mut kept = BTreeMap::new();
        for (step, one) in steps.iter().enumerate() {
            match one {
                Step::Start { node, options } => self.start(*node, options).await,
                Step::Unpack { name } => self.unpack(name),
                Step::Stop { node } => {
                    self.cluster[*node].signal(Signal::Terminate);
                    self.cluster[*node].ended().await;
                }
                // What it waits for may have depended on the rejected call.
                Step::Call(call) if call.waits && was_rejected => break,
                Step::Call(call) => {
                    let at = Position { variation: self.variation, story, step, is_retry: false };
                    let verdict = self.play_call(call, at, &mut kept, &mut identities).await;
                    was_rejected |= !call.is_failing && verdict == Verdict::Rejected;
                }
            }
        }
        for mut process in self.running.drain(..).rev() {
            process.signal(Signal::Terminate);
            process.end().await;
        }
    }

    fn unpack(&self, name: &str) {
        let archive = fs::read(directory().join(format!("../cluster/released/{name}.tar.gz")));
        let into = self.cluster.directory().join(name);
        fs::create_dir_all(&into).expect("the directory is ours");
        unpack(&archive.expect("the example exists"), &into);
    }

    async fn start(&mut self, number: usize, options: &str) {
        let options = self.expand(options, &BTreeMap::new()).expect("the variables are known");
        let node = &mut self.cluster[number];
        let is_founder = !options.contains("--join") && !options.contains("--bootstrap");
        let alone = format!("{}={}", node.plan.name, node.plan.peer_address());
        node.plan.bootstrap = if is_founder { alone } else { String::new() };
        node.plan.extra.extend(options.split_whitespace().map(str::to_owned));
        self.cluster.start(number);
        self.cluster[number].wait_until_started().await;
        if is_founder && !options.contains("--standby-of") {
            self.cluster[number].client().wait_for_newest_format().await;
        }
    }

    /// Sends a call, and its retry if the variation has one. A call that needs a part of an answer
    /// that was not given is not sent, and counts as rejected.
    async fn play_call(
        &mut self,
        call: &Call,
        at: Position,
        kept: &mut BTreeMap<String, String>,
        identities: &mut Identities,
    ) -> Verdict {
        let header =
            |(name, value): &(String, String)| Some((name.clone(), self.expand(value, kept)?));
        let headers: Option<Vec<_>> = call.headers.iter().map(header).collect();
        let Some((text, headers)) = self.expand(&call.text, kept).zip(headers) else {
            return Verdict::Rejected;
        };
        let call = Call {
            text,
            headers,
            kept: call.kept.clone(),
            awaited_text: call.awaited_text.clone(),
            ..*call
        };
        let sender = self.sender(&call, at);
        let received = until(&call.text, async || {
            let received = self.send(&call, &sender).await;
            let is_known = received.body()["code"] != "unknown_route";
            let is_early = call.waits && is_known && NOT_READY.contains(&received.status);
            let is_unfinished = call.awaited_text.as_ref().is_some_and(|text| {
                matches!(received.status, 0 | 200) && !received.body().to_string().contains(text)
            });
            if is_early || is_unfinished { Err(received.text) } else { Ok(received) }
        })
        .await;
        for (name, pointer) in &call.kept {
            let value = received.body().pointer(pointer).and_then(Value::as_str).map(str::to_owned);
            kept.extend(value.map(|value| (name.clone(), value)));
        }
        let answer = received.answer(&call, identities);
        let verdict = answer.verdict();
        self.answers.insert(at, answer);
        if self.variation == Variation::Retried && sender.idempotency_key.is_some() {
            let retry = self.send(&call, &sender).await.answer(&call, identities);
            self.answers.insert(Position { is_retry: true, ..at }, retry);
        }
        verdict
    }

    fn sender(&mut self, call: &Call, at: Position) -> Sender {
        let takes_key = match call.command().and_then(|words| words.split(' ').next()) {
            Some(command) => ["put", "del", "txn"].contains(&command),
            None => !call.text.starts_with("GET "),
        };
        let session = self.session.as_mut().filter(|_session| takes_key);
        Sender {
            user: self.variation.user(at.step).filter(|_user| at.story > 0),
            idempotency_key: self
                .variation
                .idempotency_key(at.story, at.step)
                .filter(|_key| takes_key),
            session: session.map(|(id, number)| {
                *number += 1;
                (id.clone(), *number)
            }),
        }
    }

    async fn send(&mut self, call: &Call, sender: &Sender) -> Received {
        match call.command() {
            Some(words) => self.run_command(call, words, sender).await,
            None => self.request(call, sender).await,
        }
    }

    async fn request(&self, call: &Call, sender: &Sender) -> Received {
        let mut parts = call.text.splitn(3, ' ');
        let (method, target) = parts.next().zip(parts.next()).expect("has a method and a path");
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        let slash = if path.ends_with('/') { "" } else { self.final_slash() };
        let url = format!("{}{path}{slash}{query}", self.cluster[call.node].plan.url());
        let mut request = http_client().request(method.parse().expect("is a method"), url);
        request = request.timeout(WAIT_TIMEOUT).body(parts.next().unwrap_or_default().to_owned());
        let mut headers = call.headers.clone();
        headers.extend(sender.idempotency_key.clone().map(|key| ("Idempotency-Key".into(), key)));
        if let Some((session, number)) = &sender.session {
            headers.push(("Mainstay-Session".into(), session.clone()));
            headers.push(("Mainstay-Session-Number".into(), number.to_string()));
        }
        match sender.user {
            Some(user) if path.starts_with("/v3/") => {
                let login = json!({"name": user, "password": user});
                let login = self.cluster[call.node].client().post("/v3/auth/authenticate", &login);
                let token = login.until_available().await.json()["token"].take();
                headers.push(("Authorization".into(), token.as_str().expect("is a token").into()));
            }
            Some(user) => request = request.basic_auth(user, Some(user)),
            None => {}
        }
        if !path.starts_with("/v3/") {
            headers.push(("Mainstay-Timeout-Ms".into(), "60000".into()));
        }
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        match request.send().await {
            Ok(response) => Received::of(response).await,
            // The node may not listen yet.
            Err(error) => Received { status: 503, headers: Map::new(), text: error.to_string() },
        }
    }

    async fn run_command(&mut self, call: &Call, command: &str, sender: &Sender) -> Received {
        let endpoint = self.cluster[call.node].plan.url() + self.final_slash();
        let mut words = Vec::new();
        if !call.is_local {
            words.extend(["--output=json", "--timeout=60s"].map(String::from));
            words.push(format!("--endpoints={endpoint}"));
            words.extend(sender.user.map(|user| format!("--user={user}:{user}")));
        }
        words.extend(command.split(' ').map(|word| word.replace('~', " ")));
        words.extend(sender.idempotency_key.iter().map(|key| format!("--idempotency-key={key}")));
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let command_line =
            if call.reads_files { &self.nodes_command_line } else { &self.command_line };
        let mut process = command_line.start(&words);
        let status = if call.keeps_running {
            let ended = until("the first output", async || match process.ended() {
                Some(status) => Ok(status.code()),
                None if has_printed(&process) => Ok(Some(0)),
                None => Err(process.stderr()),
            });
            ended.await.expect("was not killed")
        } else {
            process.exit_code().await
        };
        let text =
            if status == 0 { process.stdout() } else { process.stdout() + &process.stderr() };
        self.running.extend(call.keeps_running.then_some(process));
        Received { status: status.try_into().expect("is an exit code"), headers: Map::new(), text }
    }

    fn final_slash(&self) -> &'static str {
        if self.variation == Variation::FinalSlash { "/" } else { "" }
    }

    /// Replaces the variables in `text`; `None` if one is unknown.
    fn expand(&self, text: &str, kept: &BTreeMap<String, String>) -> Option<String> {
        let mut parts = text.split("${");
        let mut expanded = parts.next()?.to_owned();
        for part in parts {
            let (name, rest) = part.split_once('}').expect("the brace is closed");
            match name.strip_prefix("base64:") {
                Some(text) => expanded += &base64(text),
                None => expanded += kept.get(name).or_else(|| self.variables.get(name))?,
            }
            expanded += rest;
        }
        Some(expanded)
    }
}

impl Received {
    /// Reads a response; of a stream of events, the first that has changes.
    async fn of(mut response: reqwest::Response) -> Self {
        let present =
            COMPARED_HEADERS.iter().filter(|name| response.headers().contains_key(**name));
        let headers = present.map(|name| ((*name).to_owned(), json!(true))).collect();
        let content_type = response.headers().get("content-type");
        let is_stream = content_type.is_some_and(|kind| kind == "text/event-stream");
        let (status, mut bytes) = (response.status().as_u16(), Vec::new());
        while let Some(chunk) = response.chunk().await.expect("the body arrives") {
            bytes.extend(chunk);
            let text = if is_stream { String::from_utf8_lossy(&bytes) } else { continue };
            let mut messages =
                text.lines().filter_map(|line| first_json(line.strip_prefix("data:")?));
            if let Some(changes) = messages.find(|message| message["events"].is_array()) {
                return Self { status, headers, text: changes.to_string() };
            }
        }
        Self { status, headers, text: String::from_utf8_lossy(&bytes).into_owned() }
    }

    /// The first JSON document, the names of the metrics, or else the text.
    fn body(&self) -> Value {
        let metrics =
            self.text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let metrics: Map<_, _> = metrics.map(|(name, _kind)| (name.to_owned(), json!(0))).collect();
        if metrics.is_empty() {
            // A text for people may begin with a number.
            let is_whole = |value: &Value| !value.is_number() || !self.text.contains(' ');
            first_json(&self.text).filter(is_whole).unwrap_or_else(|| json!(self.text))
        } else {
            Value::Object(metrics)
        }
    }

    fn answer(&self, call: &Call, identities: &mut Identities) -> Answer {
        let mut body = self.body();
        let is_success = matches!(self.status, 0 | 200..300);
        if let Some(document) =
            body.as_object_mut().filter(|document| document.contains_key("openapi"))
        {
            // The test of the interface goes through its operations.
            document.retain(|name, _value| name == "openapi" || name == "info");
        }
        let mut content = Map::new();
        content.insert(
            "body".into(),
            match &body {
                Value::Object(problem) if !is_success && problem.contains_key("code") => {
                    json!({"code": problem["code"]})
                }
                _ if call.compares_shape || !is_success => shape(&body),
                _ => identities.normalised("", &body),
            },
        );
        if is_success && !self.headers.is_empty() {
            content.insert("headers".into(), Value::Object(self.headers.clone()));
        }
        Answer { status: self.status, content: Value::Object(content) }
    }
}

/// The first JSON document in `text`, if it begins with a whole one.
fn first_json(text: &str) -> Option<Value> {
    serde_json::Deserializer::from_str(text).into_iter().next()?.ok()
}

/// Whether a command has printed a whole line. A node prints only its log.
fn has_printed(process: &Process) -> bool {
    process.stdout().contains('\n') || process.stderr().contains("listening")
}
