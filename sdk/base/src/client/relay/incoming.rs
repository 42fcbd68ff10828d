//! The response of the relay: frames, as an HTTP response.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Response, StatusCode};
use http_body::{Body, Frame as HttpFrame, SizeHint};
use keyward_api::error::Codes;
use keyward_api::relay::{Failure, Frame, Parser, ResponseHead};
use keyward_api::routes::execute::EXECUTE_STREAM;

use crate::{Client, Error, ErrorDetails, Fault, Method, Refusal};

/// The body of a relayed response, with its trailers. It ends with an error unless the server said that it is complete.
pub struct RelayBody {
    client: Arc<Client>,
    frames: reqwest::Body,
    parser: Parser,
    input: Bytes,
    /// The bytes still to come, if the response has a length.
    remaining: Option<u64>,
    /// The last data or the trailers, kept until the end frame: a reader takes either for the end.
    last: Option<HttpFrame<Bytes>>,
    is_done: bool,
}

impl RelayBody {
    /// Waits for the head of the response, and for its end if it has no body.
    pub(super) async fn read_head(
        client: Arc<Client>,
        frames: reqwest::Body,
        is_head: bool,
    ) -> Result<Response<Self>, Error> {
        let parser = Parser::default();
        let input = Bytes::new();
        let mut body = Self { client, frames, parser, input, remaining: None, last: None, is_done: false };
        let head = match poll_fn(|context| body.poll_next(context)).await? {
            Some(Frame::Head(head)) => serde_json::from_slice::<ResponseHead>(&head).ok(),
            _ => None,
        };

        let malformed = || Error::Unexpected("the head of a relayed response is malformed".into());
        let mut head = head.ok_or_else(malformed)?;
        let status = StatusCode::from_u16(head.status).map_err(|_| malformed())?;
        let length = head.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());

        // gRPC sends an early error as a head that ends the stream. Its clients lose the status if any frame follows.
        let is_grpc = head.headers.get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
        let is_trailers_only = is_grpc && length.is_none() && head.headers.contains_key("grpc-status");
        body.remaining = if is_head || is_trailers_only || matches!(head.status, 204 | 304) { Some(0) } else { length };
        if body.remaining == Some(0) {
            body.last = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.transpose()?;
        }

        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = std::mem::take(&mut head.headers);
        response.extensions_mut().insert(head);
        Ok(response)
    }

    /// The next head, data or trailers; `None` after the end frame and the end of the server's response.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Frame>, Error>> {
        loop {
            match self.parser.next(&mut self.input).map_err(|error| Error::Unexpected(error.to_string()))? {
                Some(Frame::Ping | Frame::End) => continue,
                Some(Frame::Error(failure)) => return Poll::Ready(Err(self.refused(failure))),
                Some(frame) => return Poll::Ready(Ok(Some(frame))),
                None => {}
            }
            match ready!(Pin::new(&mut self.frames).poll_frame(context)) {
                Some(Ok(frame)) => self.input = frame.into_data().unwrap_or_default(),
                _ if self.parser.has_ended() => return Poll::Ready(Ok(None)),
                Some(Err(error)) => return Poll::Ready(Err(self.client.unreachable(&error))),
                None => {
                    let fault = Fault::Other("the relayed response broke off".into());
                    return Poll::Ready(Err(self.client.unreachable_because(fault)));
                }
            }
        }
    }

    fn refused(&self, Failure { status, code, detail }: Failure) -> Error {
        let details = Box::new(ErrorDetails {
            codes: Codes { code: Some(code), cause: None },
            detail: Some(detail.clone()),
            is_problem: true,
            ..ErrorDetails::default()
        });
        Error::Refused(Refusal {
            details,
            ..self.client.refusal(status, Method::Post, EXECUTE_STREAM.declaration.path, vec![detail], None)
        })
    }

    fn wrong_length() -> Error {
        Error::Unexpected("a relayed response does not have its stated length".into())
    }
}

impl Body for RelayBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<HttpFrame<Bytes>, Error>>> {
        while !self.is_done {
            match ready!(self.poll_next(context))? {
                Some(Frame::Data(data)) => {
                    let after = |before: u64| before.checked_sub(data.len() as u64).ok_or_else(Self::wrong_length);
                    self.remaining = self.remaining.map(after).transpose()?;
                    if self.remaining != Some(0) {
                        return Poll::Ready(Some(Ok(HttpFrame::data(data))));
                    }
                    self.last = Some(HttpFrame::data(data));
                }
                Some(Frame::Trailers(trailers)) => {
                    if let Some(data) = self.last.replace(HttpFrame::trailers(trailers)) {
                        return Poll::Ready(Some(Ok(data)));
                    }
                }
                Some(_) => {}
                None if self.remaining.is_some_and(|bytes| bytes > 0) => {
                    return Poll::Ready(Some(Err(Self::wrong_length())));
                }
                None => self.is_done = true,
            }
        }
        Poll::Ready(self.last.take().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.is_done && self.last.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let held = self.last.as_ref().and_then(HttpFrame::data_ref).map_or(0, Bytes::len) as u64;
        self.remaining.map_or_else(SizeHint::new, |bytes| SizeHint::with_exact(bytes + held))
    }
}
