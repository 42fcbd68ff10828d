//! `GET sys/storage/raft/snapshot`: a backup, at the route that Vault's clients know.

use futures_util::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use keyward_wire::answer::{Answer, BoxError, Form};

use crate::backup::MEDIA_TYPE;
use crate::core::backup::{self, Download};
use crate::core::context::Context;
use crate::core::endpoint::{Act, Endpoint, Told};
use crate::core::refusal::Refusal;

/// The family.
pub const ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "sys.snapshot.read",
    at: "storage/raft/snapshot",
    told: Told::system("backup"),
    act: Act::Now(download),
    ..Endpoint::READ
}];

/// A failure after the first byte breaks the connection, and the file lacks its signature.
fn download(context: &Context<'_>, _: &str) -> Result<Answer, Refusal> {
    if context.request.wrap_ttl.is_some() {
        return Err(Refusal::malformed("a backup cannot be wrapped"));
    }
    let parts = stream::try_unfold(backup::stream(&context.worker.app)?, |mut download: Download| async move {
        Ok::<_, BoxError>(download.next().await?.map(|part| (Frame::data(part), download)))
    });
    Ok(Answer::new(200, Form::Stream(MEDIA_TYPE, Box::pin(StreamBody::new(parts)))))
}
