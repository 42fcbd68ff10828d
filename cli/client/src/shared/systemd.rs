//! Readiness for systemd (`Type=notify`, see sd_notify(3)): `systemctl start` returns when the server listens.

/// Notifies the service manager, if any, that the server is ready. A sealed server counts as ready: it waits for an
/// operator.
pub fn notify_ready() {
    if let Err(error) = keyward_platform::systemd::notify("READY=1") {
        tracing::warn!(error = %error, "cannot notify systemd of readiness");
    }
}
