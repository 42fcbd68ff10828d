//! Moves a request whose work may grow with its input to a [side worker](crate::runtime::side).
//!
//! All steps run there, from the parsing of the body to the flush of the audit record. The worker has already waited for
//! the read point, and each thread's reader sees everything that is applied, so a read stays linearizable.

use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use keyward_wire::response::{ApiResponse, ResponseBody};
use tokio::sync::oneshot;

use super::lifecycle::{ForwardReason, enforce, reject};
use crate::error::Refusal;
use crate::metrics::RouteFamily;
use crate::pipeline::endpoint::Endpoint;
use crate::request::Request;
use crate::request::lending::Sendable;
use crate::runtime::side::Seat;
use crate::runtime::worker::Worker;

/// The largest body that a worker handles itself. Beside the work on a larger one, two wake-ups do not count.
const INLINE_BODY_BYTES_MAX: usize = 64 << 10;

/// The result of a request on a side worker.
struct Finished {
    request: Sendable<Request>,
    /// `None` for a streamed response.
    outcome: Result<Option<Sendable<ApiResponse>>, ForwardReason>,
}

/// Starts the request on a side worker, unless it stays on this thread. Dropping the future has the same effect there
/// as it would have here: a read is cancelled, and a write runs to its end.
pub(super) fn start<'a>(
    worker: &'a Worker,
    request: &'a Request,
    endpoint: &Endpoint,
    family: RouteFamily,
) -> Option<LocalBoxFuture<'a, Result<ApiResponse, ForwardReason>>> {
    if !leaves_worker(request, endpoint, family) {
        return None;
    }

    let seat = Seat::take(worker)?;
    let lent = request.lend();
    let finished = seat.run(move |side| async move {
        let request = Rc::new(lent());
        let outcome = enforce(&side, &request).await.map(sendable);
        Finished { request: request.lend(), outcome }
    });
    Some(Box::pin(receive(worker, request, finished)))
}

/// Keyward's own routes leave unless their family is listed here, so a new one needs no check of its own.
fn leaves_worker(request: &Request, endpoint: &Endpoint, family: RouteFamily) -> bool {
    let is_large = request.body.len() > INLINE_BODY_BYTES_MAX;
    let may_be_long = match family {
        // A stream cannot cross threads.
        RouteFamily::Events | RouteFamily::Execute | RouteFamily::Backup => false,
        // Applications call these all the time, and their listings and searches yield.
        RouteFamily::NativeRead
        | RouteFamily::NativeOther
        | RouteFamily::Kv2Other
        | RouteFamily::Credentials
        | RouteFamily::Leases
        | RouteFamily::Grants
        | RouteFamily::Authzen
        | RouteFamily::Sdk
        | RouteFamily::Login
        | RouteFamily::Health => is_large,
        _ => is_large || endpoint.route.is_some(),
    };
    may_be_long && request.upload.is_none() && !endpoint.is_published
}

async fn receive(
    worker: &Worker,
    request: &Request,
    finished: oneshot::Receiver<Finished>,
) -> Result<ApiResponse, ForwardReason> {
    let Ok(Finished { request: lent, outcome }) = finished.await else {
        return Ok(reject(worker, request, &Refusal::OutcomeUnknown).await);
    };

    request.take_back(lent());
    Ok(match outcome? {
        Some(response) => response(),
        None => reject(worker, request, &Refusal::internal("a streamed response cannot leave a side worker")).await,
    })
}

fn sendable(response: ApiResponse) -> Option<Sendable<ApiResponse>> {
    let ApiResponse { status, form, retry_after_s, is_repeat, headers } = response;
    let form: Sendable<ResponseBody> = match form {
        ResponseBody::Envelope(envelope) => Box::new(move || ResponseBody::Envelope(envelope)),
        ResponseBody::Empty => Box::new(|| ResponseBody::Empty),
        ResponseBody::Bare(bytes) => Box::new(move || ResponseBody::Bare(bytes)),
        ResponseBody::Problem(bytes) => Box::new(move || ResponseBody::Problem(bytes)),
        ResponseBody::Text(kind, bytes) => Box::new(move || ResponseBody::Text(kind, bytes)),
        ResponseBody::Redirect(location, bytes) => Box::new(move || ResponseBody::Redirect(location, bytes)),
        ResponseBody::Stream(..) => return None,
    };
    Some(Box::new(move || ApiResponse { status, form: form(), retry_after_s, is_repeat, headers }))
}
