//! Joins a node with an empty data directory to a running cluster.
//!
//! The node asks the server at each configured URL in turn to identify itself, and then requests from
//! that member to be added as a learner. The response contains the cluster id, which is stored in the
//! directory before anything else. Temporary errors are logged and retried up to a time limit; a
//! permanent error ends the node with the reason. If the directory already belongs to a cluster,
//! its cluster id is only compared with the member's, provided that the member responds.

mod attempt_error;
pub(crate) mod claim;
pub(crate) mod scale_down;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mainstay_client::{
    Client, ClientOptions, Credentials, Endpoint, EndpointError, MemberChange, NewMember,
};
use mainstay_consensus::LocalNode;
use mainstay_resilience::Backoff;
use mainstay_world::{self as world, Instant, Net};
use tracing::info;

use self::attempt_error::JoinAttemptError;
use crate::config::read_user;

/// The pause between two attempts: the initial value, which doubles up to the maximum.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The timeout for the server at the URL to identify itself; nothing is known of its distance.
const VERSION_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for one request to be added.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// How often an unchanged error is logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The node could not join. The cluster is unchanged unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The URL is invalid.
    #[error("the option join cannot be used")]
    Url(#[from] EndpointError),
    /// The user file is unreadable or malformed.
    #[error("{} cannot be used as join_user_file: {why}", path.display())]
    User {
        /// The file.
        path: PathBuf,
        /// The reason, which does not contain the password.
        why: String,
    },
    /// The server at the URL is not a member and can never add a node.
    #[error(
        "{why}; start this node again with --join and the client URL of a member (mainstay member \
         list shows them)"
    )]
    NoMember {
        /// What the server is, as a clause that contains the URL.
        why: String,
    },
    /// The cluster refuses this node.
    #[error("the cluster behind {url} does not take this node: {why}")]
    Refused {
        /// The URL of the member that was asked.
        url: String,
        /// The reason that the member gave.
        why: String,
    },
    /// No attempt succeeded within the time limit.
    #[error(
        "no attempt succeeded within {} s; the last error: {why}; its data directory may stay as it is",
        waited.as_secs_f64()
    )]
    TimedOut {
        /// The time limit.
        waited: Duration,
        /// Where and why the last attempt failed, and how to start the node again.
        why: String,
    },
    /// The data directory belongs to another cluster.
    #[error(
        "the data directory belongs to cluster {directory:016x}, but {url} is in cluster {found:016x}; \
         start this node without --join to go on in its own cluster, or with an empty directory to \
         join the other one"
    )]
    OtherCluster {
        /// The id of the directory's cluster.
        directory: u64,
        /// The URL of the member that was asked.
        url: String,
        /// The id of the member's cluster.
        found: u64,
    },
    /// The cluster added this node, but the cluster id could not be stored in the directory.
    #[error("the cluster took this node, which cannot take part: {why}")]
    Enter {
        /// The reason.
        why: String,
    },
}

/// Joins the cluster of the members at `urls`. Returns when the cluster id is stored in the data
/// directory. Temporary errors are retried for `timeout`. `user_file` names the user that may add
/// this node.
pub(crate) async fn join(
    node: &LocalNode,
    net: Arc<dyn Net>,
    urls: &[String],
    timeout: Duration,
    user_file: Option<&Path>,
) -> Result<(), JoinError> {
    let endpoints = urls.iter().map(|url| url.parse()).collect::<Result<Vec<Endpoint>, _>>()?;
    let credentials = join_user(user_file)?;
    let client_of = |endpoints| {
        let options = ClientOptions { timeout: ATTEMPT_TIMEOUT, ..ClientOptions::new(endpoints) };
        Client::new(Arc::clone(&net), options).with_credentials(credentials.clone())
    };
    let url = urls.join(",");
    let directory = node.cluster.status().cluster_id;
    if directory != 0 {
        return check_same_cluster(directory, &client_of(endpoints), &url).await;
    }
    node.set_unavailable_reason(&format!("this node is joining the cluster of {url}"));
    let record = node.cluster.own_record();
    let member = NewMember { peer_address: record.peer_address, id: Some(record.directory_id) };
    let joiner = |endpoint: Endpoint| Joiner {
        net: Arc::clone(&net),
        client: client_of(vec![endpoint.clone()]),
        endpoint,
        member: member.clone(),
        version: None,
    };
    let mut joiners: Vec<_> = endpoints.into_iter().map(joiner).collect();
    let give_up = Instant::now() + timeout;
    let mut backoff = Backoff::new(PAUSE, PAUSE_MAX);
    let mut last_logged: Option<(String, Instant)> = None;
    loop {
        let why = match attempt_each(&mut joiners).await {
            Ok(change) => {
                let entered = node.enter_cluster(change.cluster_id, change.epoch).await;
                entered.map_err(|why| JoinError::Enter { why: why.to_string() })?;
                info!(cluster = %format_args!("{:016x}", change.cluster_id),
                    replaces = change.replaces, "this node is a learner of the cluster");
                return Ok(());
            }
            Err(JoinAttemptError::NoMember(why)) => return Err(JoinError::NoMember { why }),
            Err(JoinAttemptError::Refused(why)) => {
                return Err(JoinError::Refused { url, why });
            }
            Err(JoinAttemptError::Temporary(why)) => why,
        };
        let now = Instant::now();
        let left = give_up.since(now);
        if left.is_zero() {
            let why = format!(
                "{why}; start this node again with --join and the client URL of a member that runs \
                 (mainstay member list shows them)"
            );
            return Err(JoinError::TimedOut { waited: timeout, why });
        }
        let should_log = last_logged
            .as_ref()
            .is_none_or(|(before, at)| *before != why || now.since(*at) >= LOG_REPEAT_INTERVAL);
        if should_log {
            // Rounded up to whole seconds.
            let left_s = left.as_millis().div_ceil(1000);
            node.set_unavailable_reason(&format!(
                "this node could not join yet: {why}; it goes on trying for {left_s} s"
            ));
            last_logged = Some((why, now));
        }
        world::sleep(backoff.advance().min(left)).await;
    }
}

/// Tries one URL after the other, until a member adds or refuses this node. The error is permanent
/// only if no URL may become that of a member.
async fn attempt_each(joiners: &mut [Joiner]) -> Result<MemberChange, JoinAttemptError> {
    let (mut reasons, mut is_temporary) = (Vec::new(), false);
    for joiner in joiners {
        match joiner.attempt().await {
            Err(JoinAttemptError::NoMember(why)) => reasons.push(why),
            Err(JoinAttemptError::Temporary(why)) => {
                reasons.push(why);
                is_temporary = true;
            }
            decided => return decided,
        }
    }
    reasons.dedup();
    let why = reasons.join("; ");
    Err(if is_temporary {
        JoinAttemptError::Temporary(why)
    } else {
        JoinAttemptError::NoMember(why)
    })
}

/// The user in `join_user_file`, if there is one.
pub(crate) fn join_user(file: Option<&Path>) -> Result<Option<Credentials>, JoinError> {
    let read = |path: &Path| {
        read_user(path).map_err(|why| JoinError::User { path: path.into(), why: why.to_string() })
    };
    file.map(read).transpose()
}

/// The state that the attempts at one URL share.
struct Joiner {
    net: Arc<dyn Net>,
    client: Client,
    endpoint: Endpoint,
    /// This node's record.
    member: NewMember,
    /// The version of the member at the URL; `None` until it has identified itself.
    version: Option<String>,
}

impl Joiner {
    async fn attempt(&mut self) -> Result<MemberChange, JoinAttemptError> {
        let version = match &self.version {
            Some(known) => known,
            None => &*self.version.insert(self.query_version().await?),
        };
        match self.client.add_member(&self.member, false).await {
            Ok(response) => Ok(response.value),
            Err(error) => Err(JoinAttemptError::of_member(&error, version)),
        }
    }

    /// Asks the node at the URL for its version. The node is a member or may become one.
    async fn query_version(&self) -> Result<String, JoinAttemptError> {
        let options = ClientOptions {
            discover: false,
            timeout: VERSION_TIMEOUT,
            attempt_timeout: VERSION_TIMEOUT,
            connect_timeout: VERSION_TIMEOUT,
            unreachable_patience: Duration::ZERO,
            ..ClientOptions::new(vec![self.endpoint.clone()])
        };
        match Client::new(Arc::clone(&self.net), options).version().await {
            Ok(response) if self.member.id == Some(response.header.member_id) => {
                let why = format!("{} is this node itself", self.endpoint);
                Err(JoinAttemptError::NoMember(why))
            }
            Ok(response) => Ok(response.value.mainstay),
            Err(error) => {
                Err(JoinAttemptError::of_unidentified(&error, &self.net, &self.endpoint).await)
            }
        }
    }
}

/// Returns an error if the data directory and the member belong to different clusters.
async fn check_same_cluster(directory: u64, client: &Client, url: &str) -> Result<(), JoinError> {
    // Without a response there is nothing to compare, and the node continues in the cluster of its
    // directory.
    if let Ok(Ok(response)) = world::timeout(VERSION_TIMEOUT, client.version()).await {
        let found = response.header.cluster_id;
        if found != 0 && found != directory {
            return Err(JoinError::OtherCluster { directory, url: url.to_owned(), found });
        }
    }
    Ok(())
}
