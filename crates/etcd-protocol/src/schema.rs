//! The methods of the protocol and the fields of their messages, as static tables.

pub use crate::tables::METHODS;

/// A gRPC method.
pub struct Method {
    /// Its path: `/package.Service/Method`.
    pub path: &'static str,
    /// The message of a request.
    pub input: &'static Message,
    /// The message of an answer.
    pub output: &'static Message,
    /// Whether the client sends a stream.
    pub client_streams: bool,
    /// Whether the server sends a stream.
    pub server_streams: bool,
}

impl Method {
    /// The full name of its service.
    #[must_use]
    pub fn service(&self) -> &'static str {
        self.path.split('/').nth(1).unwrap_or_default()
    }

    /// Its name within the service.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.path.split('/').nth(2).unwrap_or_default()
    }
}

/// The fields of a message.
pub struct Message(pub &'static [Field]);

/// A field of a message.
pub struct Field {
    /// Its number on the wire.
    pub number: u32,
    /// Its name in the protocol files.
    pub name: &'static str,
    /// The same in lower camel case.
    pub json_name: &'static str,
    /// The type of its values.
    pub kind: Kind,
    /// Whether it is a list. A map is a list of entries, as on the wire.
    pub repeated: bool,
    /// The `oneof` that it belongs to.
    pub oneof: Option<&'static str>,
}

/// The protobuf types that occur in the protocol.
#[derive(Clone, Copy)]
pub enum Kind {
    Bool,
    Uint32,
    Int64,
    Uint64,
    String,
    Bytes,
    /// With the names and numbers of its values.
    Enum(&'static [(&'static str, i32)]),
    Message(&'static Message),
}
