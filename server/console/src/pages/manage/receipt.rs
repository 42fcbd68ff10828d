//! The result of a form.

use askama::Template;
use keyward_api::Hidden;
use serde_json::Value;

use crate::reply::{Outcome, Reply};
use crate::view::{Link, Time};

#[derive(Default, Template)]
#[template(path = "manage/receipt.html")]
pub(in crate::pages) struct Receipt {
    pub(super) notice: String,
    pub(in crate::pages) warnings: Vec<String>,
    /// The side effects.
    pub(super) notes: Vec<String>,
    /// Labels and values. They may be impossible to get again, so they stay until the page is left.
    pub(in crate::pages) values: Vec<(String, Hidden)>,
    /// A wrapping token, which is shown as a link.
    pub(in crate::pages) wrapping_token: Option<Hidden>,
    /// The page that opens the link, and the time at which the link ends.
    pub(super) link_page: String,
    pub(super) link_end: Option<String>,
    /// The same form, for a further object.
    pub(super) again: Option<Link>,
    next: Link,
}

impl Receipt {
    pub(in crate::pages) fn new(notice: String, next: Link) -> Self {
        Self { notice, link_page: "shared".to_owned(), next, ..Self::default() }
    }

    /// Opens the next page at once, unless there is something to read or copy.
    pub(in crate::pages) fn reply(self) -> Outcome {
        let has_remarks = !self.warnings.is_empty() || !self.notes.is_empty();
        if !has_remarks && self.values.is_empty() && self.wrapping_token.is_none() {
            return Ok(Reply::done(self.next, self.notice));
        }
        Reply::fragment(&self)
    }

    /// A value as a JSON string, whose line ends survive HTML.
    fn exact(value: &Hidden) -> String {
        Value::from(value.expose()).to_string()
    }
}
