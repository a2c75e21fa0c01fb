//! What is known about a route and its operations; `routes` has the table of all.

use crate::parameter::{
    CONSISTENCY, IDEMPOTENCY_KEY, Parameter, SESSION, SESSION_LOWEST_AWAITED, SESSION_NUMBER,
    TIMEOUT, TRACEPARENT,
};

/// A path with its operations.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The path, with parameters in braces.
    pub path: &'static str,
    /// The methods as in the header `Allow`. `GET` includes `HEAD`, and every route has `OPTIONS`.
    pub methods: &'static str,
    /// The documented operations; none for a second spelling of another path.
    pub operations: &'static [Operation],
}

/// What can be done with a path.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    /// The method.
    pub method: &'static str,
    /// The name for generated clients.
    pub id: &'static str,
    /// What it does.
    pub summary: &'static str,
    /// Determines the parameters and statuses that it shares with others.
    pub kind: Kind,
    /// Its own parameters.
    pub parameters: &'static [Parameter],
    /// The body of the request.
    pub request: Content,
    /// The body of the answer.
    pub answer: Content,
    /// The status codes that it can answer besides 200 and those of its kind.
    pub statuses: &'static [u16],
}

/// The kinds of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Reads the replicated store with a chosen consistency.
    Read,
    /// Writes to the replicated store; a repetition can be recognised.
    Write,
    /// Changes or queries the cluster through its leader.
    Administration,
    /// Is answered by the node alone.
    Local,
    /// Is answered by the node alone, whatever its parameters.
    Probe,
}

/// The parameters that belong to kinds of operations.
pub(crate) static SHARED_PARAMETERS: [Parameter; 7] = [
    CONSISTENCY,
    IDEMPOTENCY_KEY,
    SESSION,
    SESSION_NUMBER,
    SESSION_LOWEST_AWAITED,
    TIMEOUT,
    TRACEPARENT,
];

impl Kind {
    /// The parameters of all operations of this kind.
    #[must_use]
    pub const fn parameters(self) -> &'static [Parameter] {
        match self {
            Self::Read => &[CONSISTENCY, TIMEOUT, TRACEPARENT],
            Self::Write => SHARED_PARAMETERS.split_at(1).1,
            Self::Administration => &[TIMEOUT, TRACEPARENT],
            Self::Local | Self::Probe => &[],
        }
    }

    /// The statuses besides 200 of all operations of this kind.
    #[must_use]
    pub const fn statuses(self) -> &'static [u16] {
        match self {
            Self::Read => &[400, 401, 403, 429, 503, 504],
            Self::Write => &[400, 401, 403, 409, 422, 429, 503, 504],
            Self::Administration => &[400, 401, 403, 503, 504],
            Self::Local => &[400, 401, 403],
            Self::Probe => &[],
        }
    }
}

/// A body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// None.
    Empty,
    /// A value as it is.
    Bytes,
    /// JSON with this schema.
    Json(&'static str),
    /// The same, or nothing.
    OptionalJson(&'static str),
    /// Text of this type.
    Text(&'static str),
}

impl Operation {
    const fn new(
        kind: Kind,
        method: &'static str,
        id: &'static str,
        summary: &'static str,
    ) -> Self {
        let (parameters, statuses) = (&[], &[]);
        let (request, answer) = (Content::Empty, Content::Empty);
        Self { method, id, summary, kind, parameters, request, answer, statuses }
    }

    pub(crate) const fn with(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters;
        self
    }

    pub(crate) const fn takes(mut self, request: Content) -> Self {
        self.request = request;
        self
    }

    pub(crate) const fn answers(mut self, answer: Content) -> Self {
        self.answer = answer;
        self
    }

    pub(crate) const fn or(mut self, statuses: &'static [u16]) -> Self {
        self.statuses = statuses;
        self
    }
}

pub(crate) const fn route(
    path: &'static str,
    methods: &'static str,
    operations: &'static [Operation],
) -> Route {
    Route { path, methods, operations }
}

pub(crate) const fn read(
    method: &'static str,
    id: &'static str,
    summary: &'static str,
) -> Operation {
    Operation::new(Kind::Read, method, id, summary)
}

pub(crate) const fn write(
    method: &'static str,
    id: &'static str,
    summary: &'static str,
) -> Operation {
    Operation::new(Kind::Write, method, id, summary)
}

pub(crate) const fn administration(
    method: &'static str,
    id: &'static str,
    summary: &'static str,
) -> Operation {
    Operation::new(Kind::Administration, method, id, summary)
}

pub(crate) const fn local(
    method: &'static str,
    id: &'static str,
    summary: &'static str,
) -> Operation {
    Operation::new(Kind::Local, method, id, summary)
}

pub(crate) const fn probe(
    method: &'static str,
    id: &'static str,
    summary: &'static str,
) -> Operation {
    Operation::new(Kind::Probe, method, id, summary)
}
