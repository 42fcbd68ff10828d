//! Reports on who reads which secret.

use keyward_api::reports::{PAGE_ROWS_MAX, Report};
use keyward_api::route::Call;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::Client;
use crate::Error;

#[derive(Deserialize)]
struct Envelope<R> {
    data: Report<R>,
}

impl Client {
    /// Gets the first `rows_max` rows of a report, in as many requests as that takes. `request` makes each from its
    /// `after` and `limit`.
    ///
    /// # Errors
    /// As [`Client::put`]; [`Error::Unexpected`] if the response is not such a report.
    pub fn report<R: DeserializeOwned>(
        &self,
        request: &dyn Fn(Option<String>, usize) -> Call<Report<R>>,
        rows_max: usize,
    ) -> Result<Report<R>, Error> {
        let mut report = self.report_page(&request(None, rows_max.min(PAGE_ROWS_MAX)))?;
        while report.rows.len() < rows_max
            && let Some(after) = report.next.take()
        {
            let page = self.report_page(&request(Some(after), (rows_max - report.rows.len()).min(PAGE_ROWS_MAX)))?;
            if page.rows.is_empty() {
                return Err(Error::Unexpected("a page of the report is empty".into()));
            }
            report.rows.extend(page.rows);
            report.next = page.next;
        }

        Ok(report)
    }

    /// A page has many megabytes, so it is decoded without the `Value` that [`Client::call`] makes.
    fn report_page<R: DeserializeOwned>(&self, call: &Call<Report<R>>) -> Result<Report<R>, Error> {
        let response = self.plain().open_within(&call.request.path(), &call.request.query_pairs(), None, None)?;
        let body = response.bytes().map_err(|error| self.unreachable(&error))?;
        let envelope: Envelope<R> =
            serde_json::from_slice(&body).map_err(|_| Error::Unexpected("the body is not a report".into()))?;
        Ok(envelope.data)
    }
}
