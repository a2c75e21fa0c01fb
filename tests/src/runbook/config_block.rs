//! The blocks of configuration in a page, and the nodes that a block or a command is repeated for.
//!
//! The manual's clusters have three nodes, whose names are a letter and a number, such as n1 to n3. The
//! number is also the last part of the node's address.

use toml::{Table, Value};

/// The number of nodes in each of the manual's clusters.
const NODES: u8 = 3;

/// A fenced block of TOML whose first line is a comment that names its file:
///
/// - `# FILE` is a whole file.
/// - `# Set in FILE` gives new values for some options, and leaves the others.
///
/// A file in `/etc/mainstay` stands for those of the following nodes of its cluster as well, unless the
/// line ends with `only`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ConfigBlock {
    path: String,
    pub(super) is_whole_file: bool,
    is_for_each_node: bool,
    options: Table,
}

impl ConfigBlock {
    /// `None` if the block names no file.
    ///
    /// # Panics
    /// If it names a file and is not valid TOML.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let header = text.lines().next()?.strip_prefix("# ")?;
        let path = header.split([' ', ',']).find(|word| word.ends_with(".toml"))?;
        Some(Self {
            path: path.to_owned(),
            is_whole_file: !header.starts_with("Set in "),
            is_for_each_node: path.starts_with("/etc/mainstay/") && !header.ends_with(" only"),
            options: text.parse().unwrap_or_else(|error| panic!("{header}: {error}")),
        })
    }

    /// The path and the options of each file that the block stands for. Lists are the same on all nodes.
    pub(super) fn files(&self) -> Vec<(String, Table)> {
        if !self.is_for_each_node {
            return vec![(self.path.clone(), self.options.clone())];
        }
        let for_node = |node: RepeatedNode| {
            let mut options = self.options.clone();
            for (_name, value) in &mut options {
                if let Value::String(text) = value {
                    *text = node.adapt(text).replace(".1:", &format!(".{}:", node.number));
                }
            }
            (node.adapt(&self.path), options)
        };
        RepeatedNode::all_after_first_in(&self.path).into_iter().map(for_node).collect()
    }
}

/// One of the nodes for which a text is repeated.
pub(super) struct RepeatedNode {
    /// The node that the text names.
    shown: String,
    name: String,
    number: u8,
}

impl RepeatedNode {
    /// The first node that `text` names, and the following ones of its cluster.
    ///
    /// # Panics
    /// If it names none.
    pub(super) fn all_after_first_in(text: &str) -> Vec<Self> {
        let mut words = text.split(|character: char| !character.is_ascii_alphanumeric());
        let found = words.find_map(|word| match *word.as_bytes() {
            [letter @ b'a'..=b'z', digit @ b'1'..=b'3'] => {
                Some((word, char::from(letter), digit - b'0'))
            }
            _ => None,
        });
        let (shown, letter, first) =
            found.unwrap_or_else(|| panic!("no node is named in {text:?}"));
        let node =
            |number| Self { shown: shown.to_owned(), name: format!("{letter}{number}"), number };
        (first..=NODES).map(node).collect()
    }

    /// The text with the name of this node.
    pub(super) fn adapt(&self, text: &str) -> String {
        text.replace(&self.shown, &self.name)
    }
}
