//! Passes the program's messages on to systemd, which by default accepts only those of the process that it started.
//!
//! See sd_notify(3). `MAINPID=` is no alternative: the unit would then end with the program's first restart.

use std::fs::{self, Permissions};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{self, Command};

use rustix::io::retry_on_intr;
use rustix::net::sockopt::set_socket_passcred;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, UCred,
    recvmsg, sendmsg,
};
use rustix::process::geteuid;
use tempfile::TempDir;

use super::SOCKET_VARIABLE;

const SOCKET_NAME: &str = "notify";
/// systemd's own limit for a message.
const MESSAGE_BYTES_MAX: usize = 4096;
/// Room for the sender's credentials, and for the most descriptors that Linux sends in one message.
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmCredentials(1), ScmRights(253));

/// The folder of the socket that the program gets. Puma and others cannot use an abstract socket.
pub struct Relay(TempDir);

impl Relay {
    /// Returns `None` if no service manager listens. `restarts` says that the service outlasts the program.
    pub fn start(restarts: bool) -> io::Result<Option<Self>> {
        let Some(name) = std::env::var_os(SOCKET_VARIABLE) else { return Ok(None) };
        let manager = crate::socket_address(&name)?;

        let mut builder = tempfile::Builder::new();
        builder.prefix("keyward-notify-");
        let folder = builder.tempdir().or_else(|_| builder.tempdir_in("/dev/shm"))?;
        let path = folder.path().join(SOCKET_NAME);
        let socket = UnixDatagram::bind(&path)?;
        set_socket_passcred(&socket, true)?;

        // The program may change its user, so each sender is checked instead.
        fs::set_permissions(&path, Permissions::from_mode(0o666))?;
        fs::set_permissions(&folder, Permissions::from_mode(0o711))?;

        std::thread::spawn(move || while pass_on(&socket, &manager, restarts).is_ok() {});
        Ok(Some(Self(folder)))
    }

    /// Gives the program the socket.
    pub fn configure(&self, program: &mut Command) {
        program.env(SOCKET_VARIABLE, self.0.path().join(SOCKET_NAME));

        // The program would leave the watchdog to the process that this names.
        if std::env::var("WATCHDOG_PID") == Ok(process::id().to_string()) {
            program.env_remove("WATCHDOG_PID");
        }
    }
}

/// Passes on one message with its descriptors. Fails only if the own socket does.
fn pass_on(socket: &UnixDatagram, manager: &SocketAddr, restarts: bool) -> io::Result<()> {
    let mut bytes = [0; MESSAGE_BYTES_MAX];
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let receive = || recvmsg(socket, &mut [IoSliceMut::new(&mut bytes)], &mut control, RecvFlags::CMSG_CLOEXEC);
    let length = retry_on_intr(receive)?.bytes;

    let mut sender = None;
    let mut descriptors = Vec::new();
    for part in control.drain() {
        match part {
            RecvAncillaryMessage::ScmCredentials(credentials) => sender = Some(credentials),
            RecvAncillaryMessage::ScmRights(received) => descriptors.extend(received),
            _ => {}
        }
    }
    let Some(sender) = sender.filter(is_of_service) else { return Ok(()) };

    let message = String::from_utf8_lossy(&bytes[..length]);

    // This process stays the unit's main one, and a stop for a restart is not the end of the service.
    let own_claim = format!("MAINPID={}", sender.pid.as_raw_nonzero());
    let ends_service = |line: &str| line == "STOPPING=1" || line.starts_with("MAINPID=");
    let is_withheld = |line: &str| line == own_claim || (restarts && ends_service(line));
    let lines: Vec<_> = message.lines().filter(|line| !is_withheld(line)).collect();
    if lines.is_empty() {
        return Ok(());
    }

    let descriptors: Vec<_> = descriptors.iter().map(OwnedFd::as_fd).collect();
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
    }

    // systemd may have a new socket after it has executed itself again.
    let outgoing = UnixDatagram::unbound()?;
    if outgoing.connect_addr(manager).is_ok() {
        let message = lines.join("\n");
        retry_on_intr(|| sendmsg(&outgoing, &[IoSlice::new(message.as_bytes())], &mut control, SendFlags::empty()))
            .ok();
    }
    Ok(())
}

/// Returns whether the sender has our user, and so could end the service anyway, or is in our control group.
fn is_of_service(sender: &UCred) -> bool {
    if sender.uid == geteuid() {
        return true;
    }

    let own = fs::read("/proc/self/cgroup").ok();
    own.is_some() && own == fs::read(format!("/proc/{}/cgroup", sender.pid.as_raw_nonzero())).ok()
}
