//! The methods of the protocol, read from its descriptors.

use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, Kind, MessageDescriptor, MethodDescriptor};

/// The methods of all services.
pub static METHODS: LazyLock<Vec<Method>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(crate::FILE_DESCRIPTOR_SET).expect("is generated");
    let mut methods = Vec::new();
    for service in pool.services() {
        methods.extend(service.methods().map(Method::new));
    }
    methods
});

/// A gRPC method.
pub struct Method {
    /// Its path: `/package.Service/Method`.
    pub path: &'static str,
    /// The message of a request.
    pub input: MessageDescriptor,
    /// The message of a response.
    pub output: MessageDescriptor,
    /// Whether a request can hold a list, also in a nested message.
    pub may_have_lists: bool,
    /// Whether the client sends a stream.
    pub client_streams: bool,
    /// Whether the server sends a stream.
    pub server_streams: bool,
}

impl Method {
    fn new(method: MethodDescriptor) -> Self {
        let input = method.input();
        let may_have_lists =
            input.fields().any(|field| field.is_list() || matches!(field.kind(), Kind::Message(_)));
        Self {
            path: format!("/{}/{}", method.parent_service().full_name(), method.name()).leak(),
            input,
            output: method.output(),
            may_have_lists,
            client_streams: method.is_client_streaming(),
            server_streams: method.is_server_streaming(),
        }
    }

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
