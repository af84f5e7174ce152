//! A unix socket that takes connections. The simulation has none.

use super::socket::BACKLOG;
use rustix::fs::{Mode, fchmod};
use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::{Permissions, set_permissions};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use tokio::net::{UnixListener, UnixStream};

/// Its file goes with it.
pub(super) struct Listener {
    listener: UnixListener,
    path: PathBuf,
}

impl Listener {
    /// Replaces a socket that a killed process has left, and no other file. The socket gets the
    /// permissions `mode` whatever the umask, and takes no connection before it has them.
    pub(super) fn bind(path: &Path, mode: u32) -> io::Result<Listener> {
        let is_socket = path
            .symlink_metadata()
            .is_ok_and(|file| file.file_type().is_socket());
        let is_dead = || {
            std::os::unix::net::UnixStream::connect(path)
                .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        };
        if is_socket && is_dead() {
            std::fs::remove_file(path)?;
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        // Linux gives the new file the permissions of the socket. Other systems refuse this call.
        let _ = fchmod(&socket, Mode::RUSR | Mode::WUSR);
        socket.bind(&SockAddr::unix(path)?)?;
        set_permissions(path, Permissions::from_mode(mode))?;
        socket.listen(BACKLOG)?;
        socket.set_nonblocking(true)?;
        Ok(Listener {
            listener: UnixListener::from_std(OwnedFd::from(socket).into())?,
            path: path.to_owned(),
        })
    }

    pub(super) async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}
