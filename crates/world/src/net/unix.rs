//! Listens on a Unix socket, and looks after its file.

use std::{
    fs::{self, Permissions},
    io,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use tokio::net::{UnixListener, UnixSocket, UnixStream};

use crate::net::{BACKLOG, Listener, NetFuture, Stream};

/// Listens on a socket at `path` with the permissions `mode`. Its clients have the address
/// 127.0.0.1:0. The file is removed when the listener is dropped, and one that a killed process
/// left is replaced.
///
/// # Errors
/// `AddrInUse` if a process listens there, and `AlreadyExists` for a file that is not a socket.
pub async fn bind_unix_socket(path: &Path, mode: u32) -> io::Result<Box<dyn Listener>> {
    remove_if_stale(path).await?;
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    let file = SocketFile { path: path.to_path_buf(), id: file_id(path)? };
    // Nobody can connect before `listen`, so the permissions hold from the first connection.
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok(Box::new(UnixSocketListener { _file: file, listener: socket.listen(BACKLOG)? }))
}

async fn remove_if_stale(path: &Path) -> io::Result<()> {
    // Binding reports why the path cannot be examined.
    let Ok(found) = fs::symlink_metadata(path) else { return Ok(()) };
    if !found.file_type().is_socket() {
        let why = "a file that is not a socket has this path; move it, or choose another path";
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
    }
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        // `WouldBlock` comes from a listener whose queue is full.
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        _listens => Err(io::ErrorKind::AddrInUse.into()),
    }
}

fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|found| (found.dev(), found.ino()))
}

/// Removes the file when it is dropped, unless another one has taken its place.
struct SocketFile {
    path: PathBuf,
    id: (u64, u64),
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if file_id(&self.path).is_ok_and(|id| id == self.id) {
            let _or_at_the_next_start = fs::remove_file(&self.path);
        }
    }
}

struct UnixSocketListener {
    /// Dropped first: while the socket is open, no other file can get its inode.
    _file: SocketFile,
    listener: UnixListener,
}

impl Listener for UnixSocketListener {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async move {
            let (stream, _unnamed) = self.listener.accept().await?;
            Ok((Box::new(stream) as Stream, (Ipv4Addr::LOCALHOST, 0).into()))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "a Unix socket has no IP address"))
    }
}
