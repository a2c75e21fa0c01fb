//! Whether the members will reach each other. The conversion waits for all, so one that is cut off
//! would make the pause endless.
//!
//! etcd tries all URLs of a member, follows HTTP proxies, and accepts more certificates. A node dials
//! the first URL, with a protocol of its own.

use std::{io, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_etcd_migration::data_dir::survey::SurveyedMember;
use mainstay_node::Config;
use mainstay_tls::Protocol;
use mainstay_world::{Net, RealNet, Stream, timeout, with_causes};
use tokio::io::AsyncReadExt as _;

use super::finding::{Finding, Status};

const CHECK: &str = "members";

/// The time limit for connecting to another member.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// How long a member is given to refuse this one's certificate.
const REFUSAL_WAIT: Duration = Duration::from_secs(1);

pub(super) async fn check(config: &Config, members: &[SurveyedMember]) -> Vec<Finding> {
    if members.len() == 1 {
        return vec![Finding::new(Status::Ok, CHECK, "this is the only member")];
    }
    let tried = members.iter().map(async |member| {
        if member.is_own { own(config, member).await } else { other(config, member).await }
    });
    let mut findings: Vec<_> = join_all(tried).await.into_iter().flatten().collect();
    if findings.iter().all(|finding| finding.status == Status::Warn) {
        let all = members.len();
        let found = format!("all {all} are in reach; run this check on each of the others, too");
        findings.insert(0, Finding::new(Status::Ok, CHECK, found));
    }
    findings
}

/// The URL that is dialled, and whether it has `https`.
fn first_url(member: &SurveyedMember) -> (&str, bool) {
    let url = member.peer_urls.first().map_or("", String::as_str);
    (url, url.starts_with("https://"))
}

pub(super) async fn is_on_this_machine(member: &SurveyedMember) -> bool {
    let host = member.address.rsplit_once(':').map_or("", |(host, _port)| host);
    matches!(timeout(CONNECT_DEADLINE, RealNet.bind(&format!("{host}:0"))).await, Ok(Ok(_listener)))
}

/// Whether the URL that etcd has stored for this member leads to one of its listeners.
async fn own(config: &Config, member: &SurveyedMember) -> Option<Finding> {
    let (url, has_https) = first_url(member);
    let is_own_host = is_on_this_machine(member).await;
    let listener = config.listen.for_peers_at(&member.address).filter(|_listener| is_own_host);
    let is_served = match listener {
        Some(listener) => listener.serves(has_https),
        None => config.listen.peer.iter().any(|listener| listener.serves(has_https)),
    };
    let (status, found) = match (is_served, listener) {
        (true, Some(_listener)) => return None,
        (true, None) => (
            Status::Warn,
            "where it does not listen itself; what forwards that address must pass TCP on \
             unchanged, since nodes speak no HTTP with each other",
        ),
        (false, _) => (
            Status::Fail,
            "and --listen-peer-urls has another scheme; correct that flag, or run `etcdctl member \
             update`. No proxy may end TLS between members",
        ),
    };
    Some(Finding::new(status, CHECK, format!("the others dial this member at {url}, {found}")))
}

async fn other(config: &Config, member: &SurveyedMember) -> Option<Finding> {
    let (url, has_https) = first_url(member);
    let why = match connect(&RealNet, member).await {
        Err(why) if member.peer_urls.len() > 1 => {
            format!(
                "{why}; only its first URL is dialled, so change them with `etcdctl member update`"
            )
        }
        Err(why) => {
            format!("{why}; all members wait for it, so start it, or run `etcdctl member remove`")
        }
        Ok(stream) => {
            drop(stream);
            // etcd speaks HTTP there, and a member that was replaced already does not.
            let as_etcd = handshake(config, member, has_https, Protocol::Http1).await.err()?;
            handshake(config, member, has_https, Protocol::Peer).await.err()?;
            as_etcd
        }
    };
    let found = format!("{} is not reached at {url}: {why}", member.label);
    Some(Finding::new(Status::Fail, CHECK, found))
}

/// Dials `member` as the node will, and sends it nothing further.
async fn handshake(
    config: &Config,
    member: &SurveyedMember,
    has_https: bool,
    protocol: Protocol,
) -> Result<(), String> {
    match config.peer_net(Arc::new(RealNet), protocol) {
        Ok(Some(net)) => {
            net.set_peer_urls(member.peer_urls.clone());
            let mut stream = connect(&net, member).await?;
            if !has_https {
                return Ok(());
            }
            // TLS 1.3 refuses a client only after the handshake. etcd also closes connections for
            // their source address, which a node does not check.
            match timeout(REFUSAL_WAIT, stream.read_u8()).await {
                Ok(Err(error)) if is_of_tls(&error) => Err(with_causes(&error)),
                _accepted => Ok(()),
            }
        }
        Ok(None) | Err(_) if !has_https => Ok(()),
        Ok(None) => Err("this member would dial it in plain text; give it --peer-cert-file, \
            --peer-key-file and --peer-trusted-ca-file"
            .to_owned()),
        Err(error) => Err(with_causes(&error)),
    }
}

fn is_of_tls(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidData)
}

async fn connect(net: &dyn Net, member: &SurveyedMember) -> Result<Stream, String> {
    match timeout(CONNECT_DEADLINE, net.connect(&member.address)).await {
        Ok(connected) => connected.map_err(|error| with_causes(&error)),
        Err(_elapsed) => Err("it does not respond".to_owned()),
    }
}
