//! Mistakes on the command line.

use mainstay_tests::CommandLine;
use mainstay_world::Rng;
use serde_json::{Value, json};

use super::{
    Fixture,
    local_files::{self, LocalFiles},
    misspelt, seed,
};
use crate::PROGRAM;

/// Correct commands, with a tab for a blank within a word. `VALUE` may well be empty.
const SAMPLES: &[&str] = &[
    "put app/a VALUE --lease 7 --if-lock jobs:TOKEN",
    "put app/a VALUE --if-match 1",
    "del app/ --prefix",
    "del other --if-lock jobs:1",
    "txn --if version(other)=0 --then del\tother --else del-prefix\tapp/",
    "compact REVISION",
    "restore-keys --prefix app/ --exclude app/b --revision REVISION --yes",
    "lease grant 1h --id 8",
    "lease revoke 7",
    "lease revoke --of-user ann",
    "lease keep-alive 7 --once",
    "lock --limit 2 --ttl 1m new true",
    "elect --value VALUE new true",
    "read-only on",
    "settings quota_warning_percent=70",
    "protection client_rate=80000 --node n1",
    "scrub n1",
    "leader transfer n1",
    "member promote n1",
    "auth enable",
    "auth disable",
    "user add bob:new",
    "user passwd ann:new",
    "user delete ann",
    "user grant-role ann idle",
    "user revoke-role ann app",
    "role add new",
    "role limit app watches=7 requests=200/s",
    "role delete app",
    "role grant-permission idle write app/ --prefix",
    "role grant-permission idle write app/a app/b",
    "role revoke-permission app app/ --prefix",
    // A single node without an archive rejects these for its state, so only their input is checked.
    "member add 127.0.0.1:1",
    "member remove n1",
    "reliability reset archive --hold open",
    "backup now",
    "backup drills --start",
    "dr switchover --to west",
    "dr failover --yes",
    "dr failback --to west",
    "dr drill",
    "dr cancel",
    "dr pause 1m",
    "dr resume",
    "dr pair set archive_days=3",
    "dr pair apply",
    "dr pair move-witness 127.0.0.1:1",
    "dr pair leave --yes",
];

/// The commands that need no sample, with their subcommands, and why.
const EXCLUDED: [(&str, &str); 2] = [
    (
        "get, watch, explain, status, top, doctor, health, detector, repairs, refusals, lease list, \
         lease show, member list, backup status, backup list, backup verify, backup lost-writes, \
         backup key list, dr status, dr history, auth status, user get, user list, role get, \
         role list, config check, tls list, snapshot status, lost-writes, check-etcd, completion",
        "they only read",
    ),
    ("dev, serve, etcd, bench, canary", "they run nodes or a load, and do not end"),
];

/// The exit codes of a command that was rejected: a failure, a missing name, and a missing program.
const REJECTED: [i32; 3] = [1, 3, 127];
const USAGE: i32 = 2;

/// What commands act on.
trait Target {
    /// Correct commands.
    const SAMPLES: &[&str];

    /// Runs the program with these words, and one further variable. Returns its exit code.
    async fn run(&mut self, variable: Option<&str>, words: &[String]) -> i32;

    /// What has changed since the last call, as an object. It also undoes the changes.
    async fn take_effect(&mut self) -> Value;
}

impl Target for Fixture {
    const SAMPLES: &[&str] = SAMPLES;

    async fn run(&mut self, variable: Option<&str>, words: &[String]) -> i32 {
        let endpoints = format!("MAINSTAY_ENDPOINTS={}", self.cluster.endpoints());
        let words: Vec<_> = words.iter().map(|word| self.fill(word)).collect();
        let start = [&endpoints, "MAINSTAY_TIMEOUT=1m"].into_iter().chain(variable);
        let all: Vec<_> = start.chain([PROGRAM]).chain(words.iter().map(String::as_str)).collect();
        CommandLine::new("/usr/bin/env").run(&all).await.exit
    }

    async fn take_effect(&mut self) -> Value {
        Self::take_effect(self).await
    }
}

impl Target for LocalFiles {
    const SAMPLES: &[&str] = local_files::SAMPLES;

    async fn run(&mut self, variable: Option<&str>, words: &[String]) -> i32 {
        Self::run(self, variable, words).await
    }

    async fn take_effect(&mut self) -> Value {
        Self::take_effect(self).await
    }
}

/// A command line, with the variable that is set for it.
#[derive(Debug, Clone)]
struct Line {
    variable: Option<String>,
    words: Vec<String>,
}

impl Line {
    fn with(&self, at: usize, word: String) -> Self {
        let mut line = self.clone();
        line.words[at] = word;
        line
    }

    async fn run(&self, target: &mut impl Target) -> i32 {
        target.run(self.variable.as_deref(), &self.words).await
    }

    /// Each misspelt word of the `depth` that name the command, and each misspelt one of its `flags`.
    fn misspelt(&self, depth: usize, flags: &[String], rng: &mut Rng) -> Vec<Self> {
        let mut lines: Vec<_> =
            (0..depth).map(|at| self.with(at, misspelt(&self.words[at], rng))).collect();
        for flag in flags {
            let mut line = self.clone();
            match self.words.iter().position(|word| word == flag) {
                Some(at) => line.words[at] = misspelt(flag, rng),
                None => line.words.insert(depth, misspelt(flag, rng)),
            }
            lines.push(line);
        }
        lines
    }

    /// Each argument empty, as a whole or after its name; each flag before the command; and each
    /// condition as an empty variable.
    fn empty_or_misplaced(&self, depth: usize) -> Vec<Self> {
        let mut lines = Vec::new();
        for (at, word) in self.words.iter().enumerate().skip(depth) {
            let Some(flag) = word.strip_prefix("--") else {
                let after_name = word.rfind([':', '=', ' ']).map(|end| &word[..=end]);
                let empty = after_name.into_iter().chain([""]).filter(|_empty| word != "VALUE");
                lines.extend(empty.map(|empty| self.with(at, empty.to_owned())));
                continue;
            };
            let has_value = self.words.get(at + 1).is_some_and(|next| !next.starts_with("--"));
            let mut line = self.clone();
            let moved: Vec<_> = line.words.drain(at..=at + usize::from(has_value)).collect();
            if flag.starts_with("if") {
                let variable = format!("MAINSTAY_{}=", flag.replace('-', "_").to_uppercase());
                lines.push(Self { variable: Some(variable), ..line.clone() });
            }
            line.words.splice(..0, moved);
            lines.push(line);
        }
        lines
    }
}

/// The commands without subcommands that are not excluded.
async fn changing_commands(program: &CommandLine) -> Vec<String> {
    let excluded: Vec<_> = EXCLUDED.iter().flat_map(|(names, _why)| names.split(", ")).collect();
    let (mut open, mut found) = (program.subcommands(&[]).await, Vec::new());
    while let Some(command) = open.pop() {
        if !excluded.contains(&command.as_str()) {
            let inner = program.subcommands(&command.split(' ').collect::<Vec<_>>()).await;
            open.extend(inner.iter().map(|name| format!("{command} {name}")));
            found.extend(inner.is_empty().then_some(command));
        }
    }
    found
}

/// The flags of `command`, apart from those that all commands have.
async fn flags_of(program: &CommandLine, command: &str) -> Vec<String> {
    let help = program.run(&command.split(' ').chain(["--help"]).collect::<Vec<_>>()).await.stdout;
    let own = help.split("\nCluster:").next().unwrap_or_default();
    let flags = own.lines().filter_map(|line| line.strip_prefix("      --")?.split(' ').next());
    flags.map(|flag| format!("--{flag}")).collect()
}

fn is_sample_of(command: &str, sample: &str) -> bool {
    sample.split(' ').take(command.split(' ').count()).eq(command.split(' '))
}

/// Runs every sample of `target` with every mistake.
async fn assert_mistakes_are_harmless<T: Target>(mut target: T) {
    let program = CommandLine::new(PROGRAM);
    let (mut wrong, mut sampled) = (Vec::new(), 0);
    for command in changing_commands(&program).await {
        let is_own = |sample: &&&str| is_sample_of(&command, sample);
        assert!(
            SAMPLES.iter().chain(LocalFiles::SAMPLES).any(|sample| is_own(&sample)),
            "add `{command}` to SAMPLES, or with a reason to EXCLUDED"
        );
        let mut rng = Rng::derive(seed(), &command, 0);
        for sample in T::SAMPLES.iter().filter(is_own) {
            sampled += 1;
            let (depth, flags) = (command.split(' ').count(), flags_of(&program, &command).await);
            let words = sample.split(' ').map(|word| word.replace('\t', " ")).collect();
            let correct = Line { variable: None, words };
            let wanted = (correct.run(&mut target).await, target.take_effect().await);
            assert_ne!(wanted.0, USAGE, "`{sample}` is not correct");
            for line in correct.misspelt(depth, &flags, &mut rng) {
                let exit = line.run(&mut target).await;
                wrong.extend((exit != USAGE).then(|| format!("{line:?}: code {exit}")));
            }
            for line in correct.empty_or_misplaced(depth) {
                let exit = line.run(&mut target).await;
                if exit == USAGE {
                    continue;
                }
                let outcome = (exit, target.take_effect().await);
                if outcome != wanted && !(REJECTED.contains(&exit) && outcome.1 == json!({})) {
                    wrong.push(format!("{line:?}: {outcome:?} in place of {wanted:?}"));
                }
            }
            assert_eq!(target.take_effect().await, json!({}), "a rejected `{command}`");
        }
    }
    assert!(wrong.is_empty(), "seed {}:\n{}", seed(), wrong.join("\n"));
    assert_eq!(sampled, T::SAMPLES.len(), "a sample belongs to no command");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_command_with_one_mistake_is_rejected_or_has_the_effect_of_the_correct_one() {
    assert_mistakes_are_harmless(Fixture::start().await).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_command_on_local_files_with_one_mistake_is_rejected_or_has_the_same_effect() {
    assert_mistakes_are_harmless(LocalFiles::create().await).await;
}
