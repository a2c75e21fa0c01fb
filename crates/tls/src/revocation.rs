//! Lists of revoked certificates, and the open connections that a new list ends.
//!
//! webpki consults only the first list of an authority. Here a certificate is revoked if any list
//! names it, so the order in the file does not matter.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Context,
};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject as _};
use tracing::warn;
use webpki::{
    CertRevocationList, EndEntityCert, OwnedCertRevocationList, RevocationOptions,
    RevocationOptionsBuilder, UnknownStatusPolicy,
};
use x509_cert::der::{Decode as _, Reader as _, SliceReader, Tag, Tagged as _, asn1::AnyRef};

use crate::certificate::OWN_AUTHORITY_NAME;

/// Issuer and serial number, by which a list names a certificate.
#[derive(Debug)]
pub(crate) struct CertificateId {
    issuer: Vec<u8>,
    serial: Vec<u8>,
}

impl CertificateId {
    /// Leaves out what webpki cannot read, which is no part of a verified chain.
    pub(crate) fn of_chain<'a>(
        chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    ) -> Vec<Self> {
        let parsed = chain.into_iter().filter_map(|der| EndEntityCert::try_from(der).ok());
        parsed
            .map(|one| Self { issuer: one.issuer().to_vec(), serial: one.serial().to_vec() })
            .collect()
    }
}

/// The lists in one file.
#[derive(Debug, Default)]
pub(crate) struct RevocationLists(Vec<CertRevocationList<'static>>);

impl RevocationLists {
    /// Reads one or more lists in PEM or DER; the error says why they cannot be used.
    pub(crate) fn read(file: &[u8]) -> Result<Self, &'static str> {
        let in_pem: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(file).collect();
        let lists = in_pem.ok().filter(|lists| !lists.is_empty()).or_else(|| split_der(file));
        let lists = lists.ok_or("it has no revocation list in PEM or DER format")?;
        let parse = |der: &CertificateRevocationListDer<'_>| {
            let list = OwnedCertRevocationList::from_der(der);
            list.map(CertRevocationList::from).map_err(|error| why_unusable(der, &error))
        };
        lists.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn all(&self) -> Vec<&CertRevocationList<'_>> {
        self.0.iter().collect()
    }

    /// The options for webpki: an authority without a list has revoked nothing.
    pub(crate) fn options<'a>(
        lists: &'a [&'a CertRevocationList<'a>],
    ) -> Option<RevocationOptions<'a>> {
        let builder = RevocationOptionsBuilder::new(lists).ok()?;
        Some(builder.with_status_policy(UnknownStatusPolicy::Allow).build())
    }

    /// Whether every list is that of an authority of `mainstay tls` which is not among the `trusted` ones.
    /// The list of any other authority may be that of an intermediate one, which only clients present.
    pub(crate) fn are_all_foreign(&self, trusted: &[CertificateDer<'_>]) -> bool {
        let trusted: Vec<_> =
            trusted.iter().filter_map(|der| webpki::anchor_from_trusted_cert(der).ok()).collect();
        let name = OWN_AUTHORITY_NAME.as_bytes();
        !trusted.is_empty()
            && self.0.iter().all(|list| {
                list.issuer().windows(name.len()).any(|part| part == name)
                    && !trusted.iter().any(|anchor| *anchor.subject == *list.issuer())
            })
    }

    /// Whether a list names a certificate of `chain`.
    pub(crate) fn lists_any(&self, chain: &[CertificateId]) -> bool {
        chain.iter().any(|id| {
            let mut lists = self.0.iter().filter(|list| list.issuer() == id.issuer);
            lists.any(|list| !matches!(list.find_serial(&id.serial), Ok(None)))
        })
    }
}

fn split_der(file: &[u8]) -> Option<Vec<CertificateRevocationListDer<'_>>> {
    let mut reader = SliceReader::new(file).ok()?;
    let mut lists = Vec::new();
    while lists.is_empty() || !reader.is_finished() {
        lists.push(reader.tlv_bytes().ok()?.into());
    }
    Some(lists)
}

fn why_unusable(der: &[u8], error: &webpki::Error) -> &'static str {
    // In version 1 the signed part begins with the algorithm, not with the number of the version.
    let first_field = || {
        let signed = *Vec::<AnyRef<'_>>::from_der(der).ok()?.first()?;
        Some(AnyRef::decode(&mut SliceReader::new(signed.value()).ok()?).ok()?.tag())
    };
    match error {
        _ if first_field() == Some(Tag::Sequence) => {
            "it has a revocation list of version 1, which is not supported; set `crlnumber` in the \
             authority's openssl.cnf to a file that contains 01, and run `openssl ca -gencrl` again"
        }
        webpki::Error::UnsupportedDeltaCrl
        | webpki::Error::UnsupportedIndirectCrl
        | webpki::Error::UnsupportedCrlIssuingDistributionPoint
        | webpki::Error::UnsupportedRevocationReasonsPartitioning => {
            "it has a delta, indirect or partial revocation list, which is not supported; write a \
             complete one with `openssl ca -gencrl`"
        }
        _ => {
            "it has a revocation list that is damaged, lacks its number or its next update, or has \
             an unknown critical extension; `openssl crl -in FILE -noout -text` shows it, and \
             `openssl ca -gencrl` with `crlnumber` in openssl.cnf writes a new one"
        }
    }
}

/// The open connections of one listener or dialler whose other end presented a certificate.
#[derive(Default)]
pub(crate) struct OpenConnections(Mutex<ConnectionRegistry>);

#[derive(Default)]
struct ConnectionRegistry {
    /// `None` if no file of lists is configured; then no connection is registered.
    lists: Option<Arc<RevocationLists>>,
    open: BTreeMap<u64, Arc<RevocableConnection>>,
    next_id: u64,
}

struct RevocableConnection {
    chain: Vec<CertificateId>,
    is_revoked: AtomicBool,
    reader: AtomicWaker,
}

/// Keeps a connection registered until it is dropped.
#[derive(Default)]
pub(crate) struct RevocationGuard(Option<(Arc<OpenConnections>, u64, Arc<RevocableConnection>)>);

impl OpenConnections {
    /// Ends the connections with a certificate in `lists`, including those whose handshake is
    /// running with the previous lists.
    pub(crate) fn enforce(&self, lists: Arc<RevocationLists>) {
        let open: Vec<_> = {
            let mut registry = self.0.lock();
            registry.lists = Some(Arc::clone(&lists));
            registry.open.values().cloned().collect()
        };
        let mut connections = 0;
        for connection in open.iter().filter(|connection| lists.lists_any(&connection.chain)) {
            connection.is_revoked.store(true, Ordering::Release);
            connection.reader.wake();
            connections += 1;
        }
        if connections > 0 {
            warn!(connections, "connections with revoked certificates are closed");
        }
    }

    pub(crate) fn register(
        self: &Arc<Self>,
        chain: Option<&[CertificateDer<'_>]>,
    ) -> RevocationGuard {
        let mut registry = self.0.lock();
        let (Some(lists), Some(chain)) = (&registry.lists, chain) else {
            return RevocationGuard(None);
        };
        let chain = CertificateId::of_chain(chain);
        let is_revoked = AtomicBool::new(lists.lists_any(&chain));
        let connection =
            Arc::new(RevocableConnection { chain, is_revoked, reader: AtomicWaker::new() });
        let id = registry.next_id;
        registry.next_id += 1;
        registry.open.insert(id, Arc::clone(&connection));
        RevocationGuard(Some((Arc::clone(self), id, connection)))
    }
}

impl RevocationGuard {
    /// Fails once the certificate is revoked.
    pub(crate) fn check(&self) -> io::Result<()> {
        match &self.0 {
            // Not `PermissionDenied`, which promises that no request has been read.
            Some((.., connection)) if connection.is_revoked.load(Ordering::Acquire) => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "its certificate was revoked"))
            }
            _ => Ok(()),
        }
    }

    /// As [`Self::check`]; a later revocation wakes the task.
    pub(crate) fn check_and_watch(&self, context: &Context<'_>) -> io::Result<()> {
        if let Some((.., connection)) = &self.0 {
            connection.reader.register(context.waker());
        }
        self.check()
    }
}

impl Drop for RevocationGuard {
    fn drop(&mut self) {
        if let Some((all, id, _connection)) = &self.0 {
            all.0.lock().open.remove(id);
        }
    }
}
