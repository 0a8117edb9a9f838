//! A listening Unix socket, and its file.

use std::{
    fs, io,
    os::unix::{
        fs::{FileTypeExt as _, PermissionsExt as _},
        net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
};

use socket2::{Domain, SockAddr, Socket, Type};

use crate::limits::LISTEN_BACKLOG;

/// A listening Unix socket. Its file is removed with it.
#[derive(Debug)]
pub struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl UnixSocket {
    /// Listens at a path, with these permissions. Replaces only a socket at which nobody listens.
    ///
    /// # Errors
    /// If the path is in use or too long, or its folder cannot be written.
    pub fn bind(path: &Path, mode: u32) -> io::Result<Self> {
        let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
        if is_socket && UnixStream::connect(path).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            fs::remove_file(path)?;
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SockAddr::unix(path)?)?;
        // No client can connect before the socket listens.
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
        socket.listen(LISTEN_BACKLOG)?;
        Ok(Self { listener: socket.into(), path: path.to_owned() })
    }

    /// Returns the socket for the runtime of this thread.
    pub(crate) fn listener(&self) -> io::Result<tokio::net::UnixListener> {
        tokio::net::UnixListener::from_std(self.listener.try_clone()?)
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.path);
    }
}
