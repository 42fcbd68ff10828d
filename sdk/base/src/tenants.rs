//! Tenants, for the cluster's operator.

use keyward_api::envelope::ListQuery;
use keyward_api::routes::tenants::{GET_TENANT, LIST_TENANTS};
use keyward_api::tenants::{self, ListedTenant, Page, Tenant};

use crate::{Client, Error, Reply};

/// The number of tenants to ask for at once.
const PAGE_SIZE: usize = 1000;

impl Client {
    /// The tenant in which this client works, by its token or else by its namespace; `None` for `default`.
    pub fn own_tenant(&self) -> Option<&str> {
        let by_token = self.target().token.as_ref().and_then(|token| tenants::of_token(token.expose()));
        let named = self.target().namespace.as_deref().map(|name| name.trim_matches('/'));
        by_token.or(named).filter(|name| !matches!(*name, "" | "root" | "default"))
    }

    /// Reads a tenant; `None` if there is no such tenant.
    ///
    /// # Errors
    /// As [`Client::find`].
    pub fn tenant(&self, name: &str) -> Result<Option<Reply<Tenant>>, Error> {
        let call = GET_TENANT.at([name], &());
        let Some(response) = self.plain().find_encoded(&call.request)? else { return Ok(None) };
        Ok(Some(Reply { message: call.read(&response.body)?, response }))
    }

    /// Lists all tenants but `default`, sorted by name.
    ///
    /// # Errors
    /// As [`Client::find`].
    pub fn tenants(&self) -> Result<Vec<ListedTenant>, Error> {
        let client = self.plain();
        let mut all = Vec::new();
        let mut query = ListQuery { after: None, limit: Some(PAGE_SIZE) };
        while let Some(Page { mut keys, key_info }) = client.find(&LIST_TENANTS.with(&query))?
            && keys.last() > query.after.as_ref()
        {
            all.extend(key_info.into_values());
            query.after = keys.pop();
        }
        Ok(all)
    }
}
