//! Checks that the stories cover every operation and every command of each release.

use std::collections::BTreeSet;

use mainstay_tests::{Cluster, CommandLine};

use super::{
    answer::{self, Verdict},
    release::{RELEASES, Source},
    story::{Call, FILES, StoryFile},
};

/// The operations of the binary's OpenAPI document as `METHOD PATH`, and its commands as `$ WORDS`.
async fn interface_of(binary: &str) -> Vec<String> {
    let cluster = Cluster::one(binary).await;
    let document = cluster[0].client().request("GET", "/openapi.json").response().await.json();
    let mut lines = Vec::new();
    for (path, methods) in document["paths"].as_object().expect("has paths") {
        let methods = methods.as_object().expect("has methods").iter();
        let operations = methods.filter(|(_method, operation)| operation["responses"].is_object());
        lines.extend(
            operations.map(|(method, _operation)| format!("{} {path}", method.to_uppercase())),
        );
    }
    let (command_line, mut unvisited) = (CommandLine::new(binary), vec![Vec::<String>::new()]);
    while let Some(command) = unvisited.pop() {
        let words: Vec<&str> = command.iter().map(String::as_str).collect();
        let usage = command_line.run(&[&words[..], &["--help"]].concat()).await.stdout;
        let needs_subcommand =
            usage.lines().any(|line| line.starts_with("Usage:") && line.ends_with("<COMMAND>"));
        let subcommands = command_line.subcommands(&words).await;
        if !needs_subcommand || subcommands.is_empty() {
            lines.push(format!("$ {}", command.join(" ")));
        }
        unvisited.extend(subcommands.into_iter().map(|name| [&command[..], &[name]].concat()));
    }
    lines.sort();
    lines
}

/// Whether `call` is one of `operation`, which is a line of [`interface_of`].
fn is_call_of(call: &Call, operation: &str) -> bool {
    if call.command().is_some() {
        return format!("{} ", call.text).starts_with(&format!("{operation} "));
    }
    let target = call.text.split([' ', '?']).take(2).collect::<Vec<_>>().join(" ");
    match operation.split_once('{') {
        None => target == operation,
        Some((before, rest)) => {
            let (_parameter, after) = rest.split_once('}').expect("the brace is closed");
            target.len() > before.len() && target.starts_with(before) && target.ends_with(after)
        }
    }
}

#[tokio::test]
async fn every_operation_and_command_of_every_release_is_in_a_story() {
    let files = FILES.map(|name| (name, StoryFile::read(name)));
    for release in RELEASES {
        let interface = match release.source() {
            Source::Recorded => release.recorded("interface"),
            Source::Binary(binary) => interface_of(&binary).await.join("\n") + "\n",
        };
        release.record("interface", &interface);
        // Every story starts its nodes with this command.
        let mut covered = BTreeSet::from(["$ serve"]);
        for (name, file) in &files {
            let answers = answer::parse(&release.recorded(name), file);
            for (story, step, call) in file.calls() {
                let has_succeeded = answers.iter().any(|(at, answer)| {
                    (at.story, at.step) == (story, step) && answer.verdict() == Verdict::Succeeded
                });
                // The longest, so that `dr pair apply` does not count as `dr pair`.
                let operations = interface.lines().filter(|operation| is_call_of(call, operation));
                let operation = operations.max_by_key(|operation| operation.len());
                covered.extend(operation.filter(|_operation| has_succeeded || call.is_failing));
            }
        }
        assert!(interface.lines().count() > 100, "{interface}");
        let missing: Vec<_> = interface.lines().filter(|line| !covered.contains(line)).collect();
        assert!(
            missing.is_empty(),
            "no story has a successful call of {} of {missing:#?}",
            release.0
        );
    }
}
