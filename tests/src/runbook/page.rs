//! Parses the commands in the pages of the manual, with their expected exit codes.

use std::{fs, path::PathBuf};

use super::config_block::ConfigBlock;
use crate::command_line::single_spaced;

/// A fenced block of shell commands.
#[derive(Debug, Clone, PartialEq)]
pub struct CommandBlock {
    /// The heading of its section.
    pub section: String,
    /// The third-level heading above it in that section; empty if there is none.
    pub subsection: String,
    /// The line number of its beginning.
    pub line: usize,
    /// Its commands, with continued lines joined.
    pub commands: Vec<String>,
    /// The accepted exit codes.
    pub exits: Vec<i32>,
    /// Whether each command is repeated until it succeeds.
    pub until: bool,
    /// Whether it is repeated for the following nodes of the cluster whose node it names first.
    pub each: bool,
    /// The name of the process that its last command becomes, if that command keeps running.
    pub running: Option<String>,
    /// The blocks of configuration since the block before it, which are written first.
    pub(super) configs: Vec<ConfigBlock>,
    /// The block of text after it, in which the page shows what the commands print.
    pub shown: String,
    /// Words that its last command must print; a test chooses them, since the rest varies.
    pub prints: Vec<String>,
}

/// A page of the manual.
#[derive(Debug)]
pub struct RunbookPage {
    /// Its path below `docs/`.
    pub name: String,
    /// Its second-level headings, in order.
    pub sections: Vec<String>,
    /// Its blocks of commands, in order.
    pub steps: Vec<CommandBlock>,
}

impl RunbookPage {
    /// Reads the page at the path `name` below `docs/`.
    ///
    /// # Panics
    /// If the page does not exist, or a block of commands has other words after `sh` than
    /// `exit=N,...`, `running=NAME`, `until` and `each`.
    #[must_use]
    pub fn read(name: &str) -> Self {
        Self::parse(name, &Self::text_of(name))
    }

    /// The text of the page `name`.
    ///
    /// # Panics
    /// If the page does not exist.
    #[must_use]
    pub fn text_of(name: &str) -> String {
        let path = directory().join(name);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// The text of the page `name`, in which only the sections with these second-level `headings` are
    /// not blank. Its lines keep their numbers.
    ///
    /// # Panics
    /// If the page or one of the sections does not exist.
    #[must_use]
    pub fn text_of_sections(name: &str, headings: &[&str]) -> String {
        let (mut text, mut is_kept, mut found) = (String::new(), false, 0);
        for line in Self::text_of(name).lines() {
            if let Some(heading) = line.strip_prefix("## ") {
                is_kept = headings.contains(&heading);
                found += usize::from(is_kept);
            }
            text += if is_kept { line } else { "" };
            text.push('\n');
        }
        assert_eq!(found, headings.len(), "{name} lacks one of {headings:?}");
        text
    }

    /// Reads one section of the page `name`.
    ///
    /// # Panics
    /// As [`Self::read`] and [`Self::text_of_sections`].
    #[must_use]
    pub fn read_section(name: &str, heading: &str) -> Self {
        Self::parse(name, &Self::text_of_sections(name, &[heading]))
    }

    /// Parses a text, which failures call `name`.
    ///
    /// # Panics
    /// As [`Self::read`].
    #[must_use]
    pub fn parse(name: &str, text: &str) -> Self {
        let mut page = Self { name: name.to_owned(), sections: Vec::new(), steps: Vec::new() };
        let (mut configs, mut subsection) = (Vec::new(), "");
        let mut lines = text.lines().enumerate();
        while let Some((at, line)) = lines.next() {
            if let Some(section) = line.strip_prefix("## ") {
                page.sections.push(section.to_owned());
                subsection = "";
            }
            subsection = line.strip_prefix("### ").unwrap_or(subsection);
            let Some(info) = line.strip_prefix("```") else { continue };
            let block = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != "```");
            let block: Vec<&str> = block.collect();
            match (info, page.steps.last_mut()) {
                ("toml", _) => configs.extend(ConfigBlock::parse(&block.join("\n"))),
                ("text", Some(step)) => step.shown = block.join("\n"),
                _other => {}
            }
            if info != "sh" && !info.starts_with("sh ") {
                continue;
            }
            let mut step = CommandBlock {
                section: page.sections.last().cloned().unwrap_or_default(),
                subsection: subsection.to_owned(),
                line: at + 1,
                commands: commands(&block),
                exits: vec![0],
                until: false,
                each: false,
                running: None,
                configs: std::mem::take(&mut configs),
                shown: String::new(),
                prints: Vec::new(),
            };
            for word in info.split_whitespace().skip(1) {
                match word.split_once('=') {
                    Some(("exit", codes)) => step.exits = codes.split(',').map(exit_code).collect(),
                    Some(("running", process)) => step.running = Some(process.to_owned()),
                    None if word == "until" => step.until = true,
                    None if word == "each" => step.each = true,
                    _other => panic!("{name}, line {}: a fence cannot be {word:?}", at + 1),
                }
            }
            page.steps.push(step);
        }
        page
    }
}

impl CommandBlock {
    /// Whether `output` has all of [`Self::prints`], however its columns are spaced.
    #[must_use]
    pub fn is_printed_in(&self, output: &str) -> bool {
        let output = single_spaced(output);
        self.prints.iter().all(|words| output.contains(words))
    }
}

/// The file names of all pages in the directory `part` of the manual, sorted.
///
/// # Panics
/// If the directory does not exist.
#[must_use]
pub fn pages(part: &str) -> Vec<String> {
    let entries = fs::read_dir(directory().join(part)).expect("the manual has that part");
    let names = entries.map(|entry| entry.expect("it can be listed").file_name());
    let mut names: Vec<_> = names.map(|name| name.to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs")
}

/// The commands of a block. Lines that end in a backslash are joined with the next one.
fn commands(block: &[&str]) -> Vec<String> {
    let mut commands: Vec<String> = Vec::new();
    let mut open = String::new();
    for line in block {
        match line.strip_suffix('\\') {
            Some(part) => open.push_str(part),
            None => commands.push(std::mem::take(&mut open) + line),
        }
    }
    assert!(open.is_empty(), "a block ends within a command: {block:?}");
    commands.retain(|command| !command.trim().is_empty());
    commands
}

fn exit_code(text: &str) -> i32 {
    text.parse().unwrap_or_else(|error| panic!("an exit code cannot be {text:?}: {error}"))
}
