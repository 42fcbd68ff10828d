//! The pages of one search, with the names in their records.

use keyward_api::audit::record::Record;
use keyward_api::audit::search::Page;
use keyward_api::audit::text::Names;
use keyward_api::routes::audit::SEARCH_AUDIT;
use keyward_model::secret_uri::Pointer;

use super::RESOLVE;
use super::filters::Filters;
use super::names::{look_up, resolve};
use crate::call::Failure;
use crate::context::Context;

/// The records of one request, if those of a folder are chosen among them or if they are exported.
pub(super) const BATCH_RECORDS: usize = 500;

/// A search that is under way.
pub(super) struct Scan<'a> {
    filters: &'a Filters<'a>,
    /// Those of the secret.
    references: Vec<String>,
    pub(super) names: Names,
    pub(super) may_resolve: bool,
    /// What the server says about the path.
    pub(super) warnings: Vec<String>,
    /// The records that may be in the folder, but whose secret has no name.
    pub(super) unnamed: usize,
    /// A lookup of names failed.
    pub(super) failure: Option<Failure>,
}

impl<'a> Scan<'a> {
    /// Fails if the server does not understand the path.
    pub(super) async fn begin(context: &Context, filters: &'a Filters<'a>) -> Result<Self, Failure> {
        let may_resolve = context.may("update", RESOLVE).await;
        let mut names = Names::default();
        let (references, warnings) = match filters.secret {
            "" => (Vec::new(), Vec::new()),
            reference if filters.is_reference() => (vec![reference.to_owned()], Vec::new()),
            path if may_resolve => look_up(context, &mut names, path).await?,
            _ => {
                let failure = Failure::invalid("To search by path, you need the capability update on audit/resolve.");
                return Err(
                    failure.with_hint("Records name a secret by a reference (rr1.…), which you can search for.")
                );
            }
        };
        Ok(Self { filters, references, names, may_resolve, warnings, unnamed: 0, failure: None })
    }

    /// The matching records that follow the cursor `after`.
    pub(super) async fn page(&mut self, context: &Context, after: &str, limit: usize) -> Result<Page, Failure> {
        let mut request = self.filters.request(after);
        request.limit = Some(limit);
        if self.filters.selects_by_name() {
            // Records have only references, so more are fetched, and chosen below once they have names.
            request.limit = Some(BATCH_RECORDS);
            request.skip_status = true;
        } else if !self.filters.secret.is_empty() {
            request.refs = Some(self.references.clone());
        }

        let mut found = context.call(SEARCH_AUDIT.with(&request)).await?;
        found.records.retain(|hit| !self.names.variables.excludes(&hit.record));
        if self.may_resolve {
            let records: Vec<_> = found.records.iter().map(|hit| &hit.record).collect();
            if let Err(failure) = resolve(context, &mut self.names, &records).await {
                self.failure = Some(failure);
            }
        }

        if self.filters.selects_by_name() {
            found.records.retain(|hit| self.select(&hit.record));
        }
        Ok(found)
    }

    fn select(&mut self, record: &Record) -> bool {
        if self.filters.rights {
            return self.names.changes_access_to(record, Pointer::split(self.filters.secret).name);
        }
        let is_within = self.names.is_within(record, self.filters.secret);
        self.unnamed += usize::from(is_within.is_none());
        is_within == Some(true)
    }
}
