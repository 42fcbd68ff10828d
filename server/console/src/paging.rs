//! Lists of the native API, whose pages can be short or empty although another follows.

use keyward_api::route::Call;
use serde::de::DeserializeOwned;

use crate::call::Failure;
use crate::context::Context;

/// Rows on one page of rotations, grants, leases or requests.
pub(crate) const ROWS_MAX: usize = 25;
/// Calls to the API that fill one such page.
const CALLS_MAX: usize = 12;

/// One page of a list.
pub(crate) struct Rows<T> {
    pub(crate) rows: Vec<T>,
    /// The `after` of the next page.
    pub(crate) next: Option<String>,
}

/// Fills a page that starts at the cursor `after`. `call` gets the `after` and the `limit` of a query, and `split` returns
/// the rows and the `next` of a response.
pub(crate) async fn fill<Out: DeserializeOwned, T>(
    context: &Context,
    after: &str,
    call: impl Fn(Option<String>, Option<usize>) -> Call<Out>,
    mut split: impl FnMut(Out) -> (Vec<T>, Option<String>),
) -> Result<Rows<T>, Failure> {
    let mut page = Rows { rows: Vec::new(), next: (!after.is_empty()).then(|| after.to_owned()) };
    for _ in 0..CALLS_MAX {
        let (rows, next) = split(context.call(call(page.next.take(), Some(ROWS_MAX - page.rows.len()))).await?);
        page.rows.extend(rows);
        page.next = next;
        if page.next.is_none() || page.rows.len() >= ROWS_MAX {
            break;
        }
    }

    Ok(page)
}
