//! Builds a tree from the events of the YAML parser, within limits. Scalars stay text: their types
//! are those of the flags.

use std::{collections::BTreeMap, rc::Rc};

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

/// The most levels of lists and mappings, and the most anchors, whose aliases add levels.
const DEPTH_MAX: usize = 16;
const ANCHORS_MAX: usize = 64;

/// A value. Its children are shared, so that an alias copies nothing.
#[derive(Debug)]
pub(super) enum Node {
    /// Empty for null.
    Scalar(String),
    List(Vec<Rc<Self>>),
    Mapping(Vec<(Rc<Self>, Rc<Self>)>),
}

impl Node {
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Scalar(text) => Some(text),
            Self::List(_) | Self::Mapping(_) => None,
        }
    }
}

/// The first document of `text`, which may also be JSON; `None` if there is none.
pub(super) fn load(text: &str) -> Result<Option<Rc<Node>>, String> {
    // JSON may have tabs where YAML may not; within its strings they are escaped.
    let is_json = text.trim_start().starts_with('{');
    let text = if is_json { text.replace('\t', " ") } else { text.to_owned() };
    Loader { parser: Parser::new_from_str(&text), anchors: BTreeMap::new() }.node(0)
}

struct Loader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The nodes with an anchor.
    anchors: BTreeMap<usize, Rc<Node>>,
}

impl Loader<'_> {
    /// The next node; `None` at the end of the list, mapping or text around it.
    fn node(&mut self, depth: usize) -> Result<Option<Rc<Node>>, String> {
        if depth > DEPTH_MAX {
            return Err(format!("it has more than {DEPTH_MAX} levels"));
        }
        let event = self.parser.next_event().transpose().map_err(|error| error.to_string())?;
        let (anchor, node) = match event.map(|(event, _span)| event) {
            Some(Event::StreamStart | Event::DocumentStart(_)) => return self.node(depth),
            Some(Event::Scalar(text, style, anchor, _tag)) => {
                let is_null =
                    style == ScalarStyle::Plain && matches!(&*text, "~" | "null" | "Null" | "NULL");
                (anchor, Node::Scalar(if is_null { String::new() } else { text.into_owned() }))
            }
            Some(Event::SequenceStart(anchor, _tag)) => (anchor, Node::List(self.children(depth)?)),
            Some(Event::MappingStart(anchor, _tag)) => {
                let mut children = self.children(depth)?.into_iter();
                let pairs = std::iter::from_fn(|| children.next().zip(children.next()));
                (anchor, Node::Mapping(pairs.collect()))
            }
            Some(Event::Alias(anchor)) => {
                let named = self.anchors.get(&anchor).ok_or("an alias names its own parent")?;
                return Ok(Some(Rc::clone(named)));
            }
            _end => return Ok(None),
        };
        let node = Rc::new(node);
        // The parser's number for no anchor.
        if anchor != 0 {
            if self.anchors.len() == ANCHORS_MAX {
                return Err(format!("it has more than {ANCHORS_MAX} anchors"));
            }
            self.anchors.insert(anchor, Rc::clone(&node));
        }
        Ok(Some(node))
    }

    fn children(&mut self, depth: usize) -> Result<Vec<Rc<Node>>, String> {
        std::iter::from_fn(|| self.node(depth + 1).transpose()).collect()
    }
}
