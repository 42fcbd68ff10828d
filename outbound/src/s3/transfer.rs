//! Uploads and downloads that hold one part of an object in memory at a time.

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{ETAG, RANGE};
use http::{HeaderMap, HeaderName, HeaderValue};
use md5::{Digest as _, Md5};
use rusty_s3::S3Action as _;
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload};

use super::{Bucket, text, unexpected};

/// The size of each part but the last. S3 requires at least 5 MiB.
pub const PART_BYTES: usize = 8 << 20;
/// S3's maximum number of parts per object.
const PARTS_MAX: u16 = 10_000;
/// The store checks each part against this header. Buckets with Object Lock require it.
const CONTENT_MD5: &str = "content-md5";

/// A multipart upload. The object exists only after [`Upload::finish`]; an upload that is dropped before is aborted.
pub struct Upload<'a> {
    bucket: &'a Bucket,
    key: String,
    id: String,
    part: Vec<u8>,
    /// The number of parts whose upload began.
    parts: u16,
    etags: Vec<String>,
    finished: bool,
}

impl Bucket {
    /// Begins to upload an object.
    ///
    /// # Errors
    /// The store is unavailable or rejects the request.
    pub fn upload(&self, key: &str) -> io::Result<Upload<'_>> {
        let action = self.urls.create_multipart_upload(Some(&self.credentials), key);
        let response = self.send(&action, HeaderMap::new(), Some(Vec::new()))?;
        let created = CreateMultipartUpload::parse_response(text(&response)).map_err(|_| unexpected(&response))?;
        let (key, id) = (key.to_owned(), created.upload_id().to_owned());
        Ok(Upload { bucket: self, key, id, part: Vec::new(), parts: 0, etags: Vec::new(), finished: false })
    }

    /// Copies an object of `bytes` bytes to `out`.
    ///
    /// # Errors
    /// The store is unavailable or rejects a request, the object is shorter, or `out` fails.
    pub fn download(&self, key: &str, bytes: u64, out: &mut dyn Write) -> io::Result<()> {
        let action = self.urls.get_object(Some(&self.credentials), key);
        for start in (0..bytes).step_by(PART_BYTES) {
            let end = bytes.min(start.saturating_add(PART_BYTES as u64));
            let response = self.send(&action, header(RANGE, &format!("bytes={start}-{}", end - 1))?, None)?;
            if response.body.expose().len() as u64 != end - start {
                return Err(io::Error::other("the size of the object changed during the download"));
            }
            out.write_all(response.body.expose())?;
        }
        Ok(())
    }
}

impl Upload<'_> {
    /// Sends the last part and makes the object visible.
    ///
    /// # Errors
    /// The store is unavailable or rejects a request, or an earlier write failed.
    pub fn finish(mut self) -> io::Result<()> {
        self.send_part()?;
        let Bucket { urls, credentials, .. } = self.bucket;
        let etags = self.etags.iter().map(String::as_str);
        let action = urls.complete_multipart_upload(Some(credentials), &self.key, &self.id, etags);
        let response = self.bucket.send(&action, HeaderMap::new(), Some(action.clone().body().into_bytes()))?;
        // S3 reports a late failure in the body of a response with status 200.
        CompleteMultipartUploadResponse::parse(text(&response).trim()).map_err(|_| unexpected(&response))?;
        self.finished = true;
        Ok(())
    }

    fn send_part(&mut self) -> io::Result<()> {
        if usize::from(self.parts) != self.etags.len() {
            return Err(io::Error::other("an earlier part of the upload failed"));
        }
        if self.parts == PARTS_MAX {
            return Err(io::Error::other(format!("an object has at most {PARTS_MAX} parts of {PART_BYTES} bytes")));
        }
        self.parts += 1;
        let part = std::mem::take(&mut self.part);
        let digest = STANDARD.encode(Md5::digest(&part));
        let Bucket { urls, credentials, .. } = self.bucket;
        let mut action = urls.upload_part(Some(credentials), &self.key, self.parts, &self.id);
        action.headers_mut().insert(CONTENT_MD5, digest.as_str());
        let response = self.bucket.send(&action, header(HeaderName::from_static(CONTENT_MD5), &digest)?, Some(part))?;
        let etag = response.headers.get(ETAG).and_then(|etag| etag.to_str().ok());
        self.etags.push(etag.ok_or_else(|| unexpected(&response))?.to_owned());
        Ok(())
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES && !bytes.is_empty() {
            self.send_part()?;
        }
        let remaining = PART_BYTES - self.part.len();
        self.part.reserve_exact(remaining);
        self.part.write(&bytes[..bytes.len().min(remaining)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        if !self.finished {
            let action = self.bucket.urls.abort_multipart_upload(Some(&self.bucket.credentials), &self.key, &self.id);
            // If this fails, the parts stay invisible until the store expires them.
            self.bucket.send(&action, HeaderMap::new(), None).ok();
        }
    }
}

fn header(name: HeaderName, value: &str) -> io::Result<HeaderMap> {
    Ok(HeaderMap::from_iter([(name, HeaderValue::from_str(value).map_err(io::Error::other)?)]))
}
