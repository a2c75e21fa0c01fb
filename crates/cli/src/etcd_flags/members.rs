//! Translates the flags that say who the members are and where this one is among them.

use std::collections::BTreeMap;

use mainstay_node::Options;

use super::settings::Settings;
use crate::exit::UsageError;

/// etcd's defaults.
const PEER_URL_DEFAULT: &str = "http://localhost:2380";
const CLUSTER_DEFAULT: &str = "default=http://localhost:2380";

/// Sets the options for peers of the member `name`. Returns the URLs of all members.
pub(super) fn translate(
    settings: &mut Settings,
    name: &str,
    options: &mut Options,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, UsageError> {
    let default = || vec![PEER_URL_DEFAULT.to_owned()];
    let listen = settings.take_list("listen-peer-urls").unwrap_or_else(default);
    let advertised = settings.take_list("initial-advertise-peer-urls");
    let advertised = advertised.map(|urls| PeerUrls::parse(&urls)).transpose()?;
    // etcd takes the default list for none, also if it is written out.
    let members = match settings.take_list("initial-cluster") {
        Some(list) if list != [CLUSTER_DEFAULT] => members(&list)?,
        _ => {
            let own = advertised.clone().map_or_else(|| PeerUrls::parse(&default()), Ok)?;
            BTreeMap::from([(name.to_owned(), own)])
        }
    };
    let Some(listed) = members.get(name) else {
        let names: Vec<_> = members.keys().map(String::as_str).collect();
        return Err(UsageError(format!(
            "initial-cluster has no member {name:?}, only {}; correct name or initial-cluster",
            names.join(", ")
        )));
    };
    let own = advertised.as_ref().unwrap_or(listed);
    if own.address != listed.address {
        // etcd accepts another name of the same host, and any list once it has data.
        warnings.push(format!(
            "initial-cluster has {} for this member, which advertises {}; peers dial the latter \
             once the cluster exists",
            listed.address, own.address
        ));
    }
    let has_tls = |url: &String| url.to_ascii_lowercase().starts_with("https://");
    if own.urls.iter().any(has_tls) && !listen.iter().any(has_tls) {
        let why = "this member's peer URL begins with https://, and none of listen-peer-urls does; \
                   change one of them";
        return Err(UsageError(why.to_owned()));
    }
    match settings.take_text("initial-cluster-state").as_deref() {
        None | Some("new") => {
            let entries = members.iter().map(|(name, peer)| format!("{name}={}", peer.address));
            options.bootstrap = Some(entries.collect());
        }
        Some("existing") => {
            let others = members.iter().filter(|(other, _peer)| *other != name);
            let peers = others.map(|(_name, peer)| peer).chain([own]);
            options.join_peers = Some(peers.map(|peer| peer.address.clone()).collect());
        }
        Some(other) => {
            let why = format!("initial-cluster-state cannot be {other:?}: it is new or existing");
            return Err(UsageError(why));
        }
    }
    options.advertise_peer_urls = Some(own.urls.clone());
    options.listen.listen_peer_urls = Some(listen);
    Ok(members.into_values().flat_map(|member| member.urls).collect())
}

/// Parses the entries of `initial-cluster`. A member with several URLs has several entries.
fn members(list: &[String]) -> Result<BTreeMap<String, PeerUrls>, UsageError> {
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for entry in list {
        let Some((name, url)) = entry.split_once('=') else {
            let entry = mainstay_world::without_url_secrets(entry);
            return Err(UsageError(format!(
                "initial-cluster cannot have {entry:?}: a member is written NAME=URL, as \
                 n1=https://10.0.0.1:2380"
            )));
        };
        members.entry(name.trim().to_owned()).or_default().push(url.trim().to_owned());
    }
    members.into_iter().map(|(name, urls)| Ok((name, PeerUrls::parse(&urls)?))).collect()
}

/// The peer URLs of one member.
#[derive(Clone)]
struct PeerUrls {
    /// Sorted as by etcd, so that all members choose the same address.
    urls: Vec<String>,
    /// The `host:port` of the first, at which the member is dialled.
    address: String,
}

impl PeerUrls {
    fn parse(urls: &[String]) -> Result<Self, UsageError> {
        let mut parsed = urls.iter().map(|url| split(url)).collect::<Result<Vec<_>, _>>()?;
        parsed.sort();
        let urls = parsed.iter().map(|(scheme, address)| format!("{scheme}://{address}")).collect();
        let address = parsed.into_iter().next().unwrap_or_default().1;
        Ok(Self { urls, address })
    }
}

/// The scheme and the `host:port` of a peer URL.
fn split(url: &str) -> Result<(&str, String), UsageError> {
    let parts = url.split_once("://").and_then(|(scheme, authority)| {
        let (host, port) = authority.trim_end_matches('/').rsplit_once(':')?;
        let is_host = !host.is_empty() && !host.contains(['/', ' ', '@']);
        let port = port.parse::<u16>().ok()?;
        (is_host && matches!(scheme, "http" | "https")).then_some((scheme, host, port))
    });
    let Some((scheme, host, port)) = parts else {
        let url = mainstay_world::without_url_secrets(url);
        return Err(UsageError(format!(
            "the peer URL {url:?} is not usable: write http://HOST:PORT or https://HOST:PORT"
        )));
    };
    // kwok advertises the unspecified address, which Go dials as loopback.
    let host = match host {
        "0.0.0.0" => "127.0.0.1",
        "[::]" => "[::1]",
        host => host,
    };
    Ok((scheme, format!("{host}:{port}")))
}
