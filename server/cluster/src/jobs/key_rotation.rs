//! Rotates the keyring when its settings say so. What was sealed before is wrapped anew by the rewrap job.

use std::cell::RefCell;

use keyward_core::audit::record::Facts;
use keyward_core::error::Refusal;
use keyward_core::runtime::keyring::{Rotated, Settings};
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventKind;

/// Begins a new epoch where one is due, and says whether it did.
///
/// # Errors
/// No audit record can be written, a row cannot be read, or nothing can be written.
pub async fn turn(worker: &Worker) -> Result<bool, Refusal> {
    let app = &worker.app;
    let is_due = || {
        let settings = Settings::load(worker.reader())?;
        Ok::<_, Refusal>(settings.are_due(&*app.barrier.keyring()?, app.barrier.judged_at()))
    };
    if !is_due()? {
        return Ok(false);
    }
    let _turn = app.rotating.lock().await;
    if !is_due()? {
        return Ok(false); // somebody did it meanwhile
    }
    let rotated = Rotated::of(app)?;
    let mut facts = Facts::of_server(&app.barrier);
    facts.set(EventKind::SysConfig, "administer", "system");
    facts.object = Some("keyring rotation");
    worker.write(&RefCell::new(facts), |draft| rotated.put(app, draft)).await?;
    tracing::info!("the keyring was rotated, as its settings say");
    Ok(true)
}
