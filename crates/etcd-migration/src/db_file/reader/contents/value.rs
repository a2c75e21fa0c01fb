//! The value of a version: in memory if it is short, otherwise a reference to its row in a file.
//!
//! That file is etcd's database, or a temporary one for values from other members. Every read is
//! verified against the digest that the value had at first.

use std::{
    fs::File,
    io::{self, Seek as _, Write as _},
    os::unix::fs::FileExt as _,
    sync::Arc,
};

use bytes::Bytes;
use mainstay_etcd_protocol::mvccpb;
use mainstay_kv::COLD_LEN_MIN;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_128;

#[derive(Debug, Clone)]
pub(crate) enum Value {
    InMemory(Bytes),
    InFile(Arc<ValueInFile>),
}

#[derive(Debug)]
pub(crate) struct ValueInFile {
    row: Row,
    len: usize,
    digest: u128,
}

/// The place of an encoded `mvccpb.KeyValue`.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) file: Arc<File>,
    pub(super) offset: u64,
    pub(super) len: usize,
}

impl Value {
    /// The value of `row`. One that a store would keep in memory anyway stays there.
    pub(super) fn of_row(value: Bytes, row: Option<Row>) -> Self {
        match row.filter(|_row| value.len() >= COLD_LEN_MIN) {
            Some(row) => {
                let (len, digest) = (value.len(), xxh3_128(&value));
                Self::InFile(Arc::new(ValueInFile { row, len, digest }))
            }
            None => Self::InMemory(value),
        }
    }

    /// Moves a long value to the end of `spool`, unless `known` has the same bytes.
    pub(crate) fn spool(value: Bytes, known: Option<&Self>, spool: &Arc<File>) -> io::Result<Self> {
        if value.len() < COLD_LEN_MIN {
            return Ok(Self::InMemory(value));
        }
        let stand_in = Self::InMemory(value.clone()).stand_in();
        if let Some(same) = known.filter(|it| it.len() == value.len() && it.stand_in() == stand_in)
        {
            return Ok(same.clone());
        }
        let row = mvccpb::KeyValue { value: value.clone(), ..Default::default() }.encode_to_vec();
        let offset = (&**spool).stream_position()?;
        (&**spool).write_all(&row)?;
        Ok(Self::of_row(value, Some(Row { file: Arc::clone(spool), offset, len: row.len() })))
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::InMemory(value) => value.len(),
            Self::InFile(value) => value.len,
        }
    }

    /// Short bytes that identify the value wherever it is: itself, or the digest of a long one.
    pub(super) fn stand_in(&self) -> Bytes {
        let digest = match self {
            Self::InMemory(value) if value.len() < COLD_LEN_MIN => return value.clone(),
            Self::InMemory(value) => xxh3_128(value),
            Self::InFile(value) => value.digest,
        };
        Bytes::copy_from_slice(&digest.to_le_bytes())
    }

    /// Its bytes; this blocks.
    pub(super) fn load(&self) -> io::Result<Bytes> {
        let ValueInFile { row, digest, .. } = match self {
            Self::InMemory(value) => return Ok(value.clone()),
            Self::InFile(value) => &**value,
        };
        let mut bytes = vec![0; row.len];
        row.file.read_exact_at(&mut bytes, row.offset)?;
        let value = mvccpb::KeyValue::decode(Bytes::from(bytes)).ok().map(|pair| pair.value);
        value.filter(|value| xxh3_128(value) == *digest).ok_or_else(|| {
            io::Error::other(format!(
                "the value at byte {} has changed since it was read",
                row.offset
            ))
        })
    }
}
