//! Writes the folders of a deployment: the administrator's, and one for each node.
//!
//! Secrets are created once, in the administrator's folder, and the nodes get copies. A secret that the
//! recorded nodes already use is never created again, so a lost one is an error.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use mainstay_disaster_recovery::KeyFile;
use mainstay_tls::authority::{Authority, SECRET, replace_file};
use mainstay_world::{decode_text, secret_bytes};
use toml_edit::DocumentMut;

use super::{
    deployment::{ADMIN, Cluster, Deployment, Node},
    node_options::{self, ARCHIVE_KEYS, TlsFiles, WITNESS_USER},
};
use crate::flags::node_hosts::{CLIENT_FILE, ROOT};

/// In the administrator's folder: the deployment, the variables for commands, and the clients' authority.
const RECORD: &str = "deployment.toml";
const VARIABLES: &str = "env";
const CLIENT_AUTHORITY: &str = "tls";

/// The directory that holds the folders.
pub(super) struct Folders {
    root: PathBuf,
}

/// The files that a run has changed in the folder of a node.
pub(super) struct ChangedFiles {
    pub(super) node: Node,
    pub(super) names: Vec<String>,
}

impl Folders {
    pub(super) fn at(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    pub(super) fn admin(&self) -> PathBuf {
        self.root.join(ADMIN)
    }

    pub(super) fn of(&self, node: &Node) -> PathBuf {
        self.root.join(node.name())
    }

    /// The deployment of the last run, if there was one.
    pub(super) fn recorded(&self) -> anyhow::Result<Option<Deployment>> {
        let path = self.admin().join(RECORD);
        let parse = |text: String| {
            toml::from_str(&text).with_context(|| format!("read {}", path.display()))
        };
        read_text(&path)?.map(parse).transpose()
    }

    /// Brings the files from the deployment `before` to `after`. The record is written last, so an
    /// interrupted run can be repeated.
    pub(super) fn write(
        &self,
        before: &Deployment,
        after: &Deployment,
    ) -> anyhow::Result<Vec<ChangedFiles>> {
        // Whatever can be refused is refused before the first change.
        let configuration = |node| self.configuration(before, after, node);
        let configurations =
            after.nodes.iter().map(configuration).collect::<Result<Vec<_>, _>>()?;
        self.check_secrets(before)?;
        for node in &after.nodes {
            self.check_files_are_replaceable(node)?;
        }

        create_private(&self.admin())?;
        self.create_secrets(after)?;
        for node in &before.nodes {
            self.keep_revocations_of(node)?;
        }
        for node in &before.nodes {
            // A node's folder has both of its keys, so they leak together.
            if after.node(node.name()).is_none() || self.has_revoked_certificate(node)? {
                self.revoke(node)?;
            }
        }
        let clients = open_with_list(&self.client_authority())?;
        clients.issue_if_due(CLIENT_FILE, ROOT, &[])?;
        let changes = after.nodes.iter().zip(configurations).map(|(node, configuration)| {
            let names = self.write_node(after, node, &clients, configuration)?;
            anyhow::Ok(ChangedFiles { node: node.clone(), names })
        });
        let changes = changes.collect::<Result<_, _>>()?;
        write_if_changed(&self.admin().join(VARIABLES), self.variables(after)?.as_bytes())?;
        let record = "# The arguments of `mainstay config init` so far. A change here counts only for new nodes.\n";
        let record = record.to_owned() + &toml::to_string(after)?;
        write_if_changed(&self.admin().join(RECORD), record.as_bytes())?;
        Ok(changes)
    }

    /// Whether the deployment has ever had a node of this name.
    pub(super) fn has_had_node(&self, name: &str) -> anyhow::Result<bool> {
        for directory in
            [Cluster::A, Cluster::B, Cluster::Witness].map(|it| self.peer_authority(it))
        {
            if Authority::exists(&directory)
                && !Authority::open(&directory)?.issued_for(name)?.is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The administrator's folder may be an older copy, which must not readmit anybody.
    fn keep_revocations_of(&self, node: &Node) -> anyhow::Result<()> {
        for (directory, files) in [
            (self.client_authority(), TlsFiles::for_clients(node)),
            (self.peer_authority(node.cluster), TlsFiles::for_peers(node)),
        ] {
            Authority::open(&directory)?
                .take_revocations_from(&self.of(node).join(files.revoked))?;
        }
        Ok(())
    }

    /// Whether the newest certificate of `node` for clients or for peers was revoked.
    fn has_revoked_certificate(&self, node: &Node) -> anyhow::Result<bool> {
        for directory in [self.client_authority(), self.peer_authority(node.cluster)] {
            let issued = Authority::open(&directory)?.issued()?;
            let newest =
                issued.iter().rfind(|one| one.certificate.name.as_deref() == Some(node.name()));
            if newest.is_some_and(|newest| newest.is_revoked) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Revokes all certificates of `node`.
    fn revoke(&self, node: &Node) -> anyhow::Result<()> {
        for directory in [self.client_authority(), self.peer_authority(node.cluster)] {
            let authority = Authority::open(&directory)?;
            authority.revoke(&authority.issued_for(node.name())?)?;
        }
        Ok(())
    }

    fn client_authority(&self) -> PathBuf {
        self.admin().join(CLIENT_AUTHORITY)
    }

    /// Each cluster has its own, so that a machine of the witness cannot join a site.
    fn peer_authority(&self, cluster: Cluster) -> PathBuf {
        self.admin().join(format!("peers-{cluster}"))
    }

    /// The new text of the configuration file of `node`.
    fn configuration(
        &self,
        before: &Deployment,
        after: &Deployment,
        node: &Node,
    ) -> anyhow::Result<String> {
        let (folder, options) = (self.of(node), node_options::of(after, node));
        let path = folder.join(format!("{}.toml", node.name()));
        let recorded = before.node(node.name());
        if recorded.is_none() && fs::read_dir(&folder).is_ok_and(|mut files| files.next().is_some())
        {
            // An interrupted run, or one before the node was removed, has left the same authority.
            let ours = fs::read(Authority::certificate_in(&self.client_authority())).ok();
            ensure!(
                ours.is_some()
                    && ours == fs::read(folder.join(TlsFiles::for_clients(node).authority)).ok(),
                "{} has other files already, so nothing was changed; move it away, or choose another \
                 directory with --dir",
                folder.display()
            );
        }
        let (Some(recorded), Some(text)) = (recorded, read_text(&path)?) else {
            return Ok(node_options::new_file(&options));
        };
        let mut file: DocumentMut =
            text.parse().with_context(|| format!("read {}", path.display()))?;
        ensure!(
            file.get("name").and_then(|name| name.as_str()) == Some(node.name()),
            "{} does not have the name {}, so nothing was changed; correct it, or delete it to get a new one",
            path.display(),
            node.name()
        );
        node_options::update(&mut file, &node_options::of(before, recorded), &options);
        Ok(file.to_string())
    }

    /// Fails if a secret of `deployment` is missing.
    fn check_secrets(&self, deployment: &Deployment) -> anyhow::Result<()> {
        for node in &deployment.nodes {
            let authorities = [self.client_authority(), self.peer_authority(node.cluster)];
            let shared = shared_secrets(deployment, node).map(|name| self.admin().join(name));
            for path in shared.chain(authorities.map(|directory| directory.join("ca.key"))) {
                ensure!(
                    fs::metadata(&path).is_ok_and(|file| file.len() > 0),
                    "{} is missing or empty, and the nodes depend on it, so nothing was changed; put it back from \
                     your copy of the folder {ADMIN}",
                    path.display()
                );
            }
        }
        Ok(())
    }

    /// Fails if the files of `node` would replace a user's certificate, or the only copy of a key.
    fn check_files_are_replaceable(&self, node: &Node) -> anyhow::Result<()> {
        let (name, clients) = (node.name(), self.client_authority());
        if Authority::exists(&clients) {
            Authority::open(&clients)?.check_owner(name, name, &node.address.names.hosts)?;
        }
        let (own, kept) = (self.of(node).join(ARCHIVE_KEYS), self.admin().join(ARCHIVE_KEYS));
        let Ok(copy) = KeyFile::read(&own) else { return Ok(()) };
        let known = KeyFile::read(&kept)?.keys.names();
        let lost = copy.keys.names().into_iter().find(|id| !known.contains(id));
        let Some(id) = lost else { return Ok(()) };
        bail!(
            "{own} has the entry {id}, which {kept} lacks, so the nodes' folders were not changed. To \
             keep that entry, copy the first file over the second; to retire it, delete the first. Then \
             run `mainstay config init` again",
            own = own.display(),
            kept = kept.display(),
        )
    }

    fn create_secrets(&self, deployment: &Deployment) -> anyhow::Result<()> {
        let (keys, user) = (self.admin().join(ARCHIVE_KEYS), self.admin().join(WITNESS_USER));
        // Damaged keys must not replace the nodes' copies.
        if keys.exists() {
            KeyFile::read(&keys)?
        } else {
            KeyFile::create(&keys, false)?
        };
        if deployment.has(Cluster::Witness) && !user.exists() {
            let mut password = [0; 24];
            secret_bytes(&mut password);
            let line = format!("sites:{}\n", URL_SAFE_NO_PAD.encode(password));
            replace_file(&user, line.as_bytes(), SECRET)?;
        }
        Ok(())
    }

    /// Returns the names of the files that have changed.
    fn write_node(
        &self,
        deployment: &Deployment,
        node: &Node,
        clients: &Authority,
        configuration: String,
    ) -> anyhow::Result<Vec<String>> {
        let peers = open_with_list(&self.peer_authority(node.cluster))?;
        let mut sources = Vec::new();
        for (authority, names) in
            [(clients, TlsFiles::for_clients(node)), (&peers, TlsFiles::for_peers(node))]
        {
            let issued =
                authority.issue_if_due(node.name(), node.name(), &node.address.names.hosts)?;
            sources.extend([
                (names.authority, authority.certificate()),
                (names.revoked, authority.revocation_list()),
                (names.certificate, issued.certificate),
                (names.key, issued.key),
            ]);
        }
        sources.extend(
            shared_secrets(deployment, node).map(|name| (name.to_owned(), self.admin().join(name))),
        );
        let mut files = Vec::new();
        for (name, source) in sources {
            files.push((
                name,
                fs::read(&source).with_context(|| format!("read {}", source.display()))?,
            ));
        }
        files.push((format!("{}.toml", node.name()), configuration.into_bytes()));

        let (folder, mut changed) = (self.of(node), Vec::new());
        create_private(&folder)?;
        for (name, content) in files {
            if write_if_changed(&folder.join(&name), &content)? {
                changed.push(name);
            }
        }
        Ok(changed)
    }

    /// A shell script that makes `mainstay` commands act as root on the sites.
    fn variables(&self, deployment: &Deployment) -> anyhow::Result<String> {
        let admin = fs::canonicalize(self.admin()).context("find the administrator's folder")?;
        let file = |name: &str| admin.join(name).display().to_string();
        let sites = deployment.nodes.iter().filter(|node| node.cluster != Cluster::Witness);
        let variables = [
            ("ENDPOINTS", sites.map(Node::url).collect::<Vec<_>>().join(",")),
            ("CACERT", file("tls/ca.crt")),
            ("CERT", file("tls/client.crt")),
            ("KEY", file("tls/client.key")),
            ("ARCHIVE_KEY_FILE", file(ARCHIVE_KEYS)),
        ];
        let export = |(name, value): (&str, String)| {
            format!("export MAINSTAY_{name}='{}'\n", value.replace('\'', r"'\''"))
        };
        Ok(variables.map(export).concat())
    }
}

/// The secrets of the administrator's folder of which `node` needs a copy.
fn shared_secrets(deployment: &Deployment, node: &Node) -> impl Iterator<Item = &'static str> {
    let keys = (node.cluster != Cluster::Witness).then_some(ARCHIVE_KEYS);
    keys.into_iter().chain(deployment.has(Cluster::Witness).then_some(WITNESS_USER))
}

/// An authority with a revocation list, so that the first revocation needs no restart.
fn open_with_list(directory: &Path) -> anyhow::Result<Authority> {
    let authority = Authority::open_or_create(directory)?;
    if !authority.has_revocation_list() {
        authority.revoke(&[] as &[&Path])?;
    }
    Ok(authority)
}

fn create_private(folder: &Path) -> anyhow::Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.with_context(|| format!("create {}", folder.display()))
}

/// `None` if the file does not exist.
fn read_text(path: &Path) -> anyhow::Result<Option<String>> {
    let context = || format!("read {}", path.display());
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => Ok(Some(String::from(
            decode_text(&bytes.with_context(context)?).with_context(context)?,
        ))),
    }
}

/// Returns whether the file had another content.
fn write_if_changed(path: &Path, content: &[u8]) -> anyhow::Result<bool> {
    let is_changed = !fs::read(path).is_ok_and(|found| found == content);
    if is_changed {
        replace_file(path, content, SECRET)?;
    }
    Ok(is_changed)
}
