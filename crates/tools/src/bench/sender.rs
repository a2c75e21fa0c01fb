//! Sends one operation at a time through any API, and moves to the next endpoint after a failure.

use std::{io, time::Duration};

use bytes::Bytes;
use mainstay_client::{Client, Condition, Consistency, ErrorCode, GetRequest, PutRequest};
use mainstay_world::timeout;

use crate::bench::{
    etcd::{self, EtcdKvClient},
    failure::Failure,
    http_connection::{HttpConnection, HttpResponse},
    plan::{LoadMode, LoadPlan, TargetApi},
    request::{self, Request, value},
};

/// The pause of a client after a failure, so that it does not flood a dead node with requests.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(10);

/// An operation on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Get,
    Put,
    /// Reads the key, and writes it on the condition that its revision has not changed.
    CompareAndSet,
}

/// The result of a successful operation.
pub(crate) enum OperationResult {
    Plain,
    Conditional { is_committed: bool },
}

/// The connection of one client, opened on demand.
pub(crate) struct OperationSender {
    /// Its index in the list of endpoints.
    index: usize,
    link: Option<ApiConnection>,
    value: Bytes,
}

enum ApiConnection {
    Native(NativeConnection),
    Etcd(EtcdKvClient),
    /// It has its own timeouts, and survives failures.
    Rust(Client),
}

/// A connection of the native API, with its prebuilt requests.
struct NativeConnection {
    connection: HttpConnection,
    headers: String,
    get: Request,
    put: Request,
}

impl OperationSender {
    /// A sender that uses the `shared` gRPC connection, if there is one, until its first failure.
    pub(crate) fn new(plan: &LoadPlan, index: usize, shared: Option<EtcdKvClient>) -> Self {
        Self { index, link: shared.map(ApiConnection::Etcd), value: value(plan.value_size).into() }
    }

    /// A sender that calls `client`, which chooses its nodes by itself.
    pub(crate) fn through(client: Client, plan: &LoadPlan) -> Self {
        Self { link: Some(ApiConnection::Rust(client)), ..Self::new(plan, 0, None) }
    }

    /// Sets the value of the following writes.
    pub(crate) fn set_value(&mut self, value: Bytes) {
        if let Some(ApiConnection::Native(native)) = &mut self.link {
            native.put = Request::put(&native.headers, &value);
        }
        self.value = value;
    }

    pub(crate) async fn send(
        &mut self,
        plan: &LoadPlan,
        operation: Operation,
        key: u64,
        limit: Duration,
    ) -> Result<OperationResult, Failure> {
        if let Some(ApiConnection::Rust(client)) = &self.link {
            return call(client, plan, operation, key, &self.value).await;
        }
        let outcome = timeout(limit, self.exchange(plan, operation, key)).await;
        let outcome = outcome.unwrap_or(Err(Failure::TimedOut(limit)));
        if outcome.is_err() {
            self.link = None;
            self.index += 1;
        }
        outcome
    }

    async fn exchange(
        &mut self,
        plan: &LoadPlan,
        operation: Operation,
        key: u64,
    ) -> Result<OperationResult, Failure> {
        let link = match &mut self.link {
            Some(link) => link,
            none => {
                none.insert(Box::pin(ApiConnection::open(plan, self.index, &self.value)).await?)
            }
        };
        let called = match (link, operation) {
            (ApiConnection::Native(native), _) => {
                return native.exchange(operation, key, &self.value).await;
            }
            (ApiConnection::Rust(_), _) => unreachable!("`send` calls the Rust client by itself"),
            (ApiConnection::Etcd(kv), Operation::Get) => {
                kv.get(key, plan.mode == LoadMode::StaleGet).await
            }
            (ApiConnection::Etcd(kv), Operation::Put) => kv.put(key, self.value.clone()).await,
            (ApiConnection::Etcd(_), Operation::CompareAndSet) => Err(Failure::CasUnsupported),
        };
        called.map(|()| OperationResult::Plain)
    }
}

/// Runs an operation through the Rust client.
async fn call(
    client: &Client,
    plan: &LoadPlan,
    operation: Operation,
    key: u64,
    value: &Bytes,
) -> Result<OperationResult, Failure> {
    let key = Bytes::from(request::key(key));
    let put = |key, condition| {
        client.put(PutRequest { condition, ..PutRequest::new(key, value.clone()) })
    };
    if operation == Operation::Put {
        put(key, None).await?;
        return Ok(OperationResult::Plain);
    }
    let consistency = if plan.mode == LoadMode::StaleGet {
        Consistency::Stale
    } else {
        Consistency::Linearizable
    };
    let found = client.get(GetRequest { consistency, ..GetRequest::new(key.clone()) }).await?.value;
    let condition = match (operation, found) {
        (Operation::CompareAndSet, Some(pair)) => Condition::ModRevision(pair.mod_revision),
        (Operation::CompareAndSet, None) => Condition::Absent,
        (_, Some(_pair)) => return Ok(OperationResult::Plain),
        (_, None) => {
            return Err(Failure::Refused {
                status: 404,
                code: ErrorCode::NotFound.as_str().to_owned(),
            });
        }
    };
    match put(key, Some(condition)).await {
        Err(error)
            if !error.has_code(ErrorCode::CompareFailed) && !error.has_code(ErrorCode::Exists) =>
        {
            Err(error.into())
        }
        written => Ok(OperationResult::Conditional { is_committed: written.is_ok() }),
    }
}

impl ApiConnection {
    async fn open(plan: &LoadPlan, index: usize, value: &[u8]) -> io::Result<Self> {
        if plan.api == TargetApi::Etcd {
            return Ok(Self::Etcd(etcd::Connection::open(plan, index).await?.kv()));
        }
        let headers = plan.headers(index);
        Ok(Self::Native(NativeConnection {
            connection: HttpConnection::open(plan.net.as_ref(), plan.endpoint(index)).await?,
            get: Request::get(&headers, plan.mode == LoadMode::StaleGet),
            put: Request::put(&headers, value),
            headers,
        }))
    }
}

impl NativeConnection {
    async fn exchange(
        &mut self,
        operation: Operation,
        key: u64,
        value: &[u8],
    ) -> Result<OperationResult, Failure> {
        let request = if operation == Operation::Put { &mut self.put } else { &mut self.get };
        let response = self.connection.exchange(request.about(key)).await?;
        let revision = match (operation, response.status, response.entity_tag) {
            (Operation::Get | Operation::Put, 200, _) => return Ok(OperationResult::Plain),
            (Operation::CompareAndSet, 200, Some(revision)) => Some(revision),
            (Operation::CompareAndSet, 404, _) => None,
            _ => return Err(self.refusal(&response)),
        };
        let mut request = Request::put_over(&self.headers, revision, value);
        let written = self.connection.exchange(request.about(key)).await?;
        match written.status {
            200 => Ok(OperationResult::Conditional { is_committed: true }),
            409 | 412 => Ok(OperationResult::Conditional { is_committed: false }),
            _ => Err(self.refusal(&written)),
        }
    }

    fn refusal(&self, response: &HttpResponse) -> Failure {
        let problem = serde_json::from_slice::<serde_json::Value>(self.connection.body(response));
        let code = problem.ok().and_then(|problem| Some(problem.get("code")?.as_str()?.to_owned()));
        Failure::Refused { status: response.status, code: code.unwrap_or_default() }
    }
}
