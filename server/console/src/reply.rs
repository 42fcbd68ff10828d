//! The results of handlers, and their HTTP responses.

use askama::Template;
use axum::response::{IntoResponse as _, Response};
use http::{Method, StatusCode, header};

use crate::assets;
use crate::call::Failure;
use crate::context::Context;
use crate::cookies::Cookie;
use crate::navigation::{self, Entry};
use crate::session::Session;
use crate::view::{Command, Link};

/// The message for the page after a redirect.
const NOTICE: Cookie = Cookie { name: "keyward-notice", same_site: "Strict" };
const NOTICE_S: i64 = 60;
/// Characters of a notice that fit into its cookie.
const NOTICE_CHARS: usize = 400;

const HTML: &str = "text/html; charset=utf-8";

/// The result of a handler.
pub(crate) type Outcome = Result<Reply, Failure>;

/// A response.
pub(crate) enum Reply {
    Page(Box<Page>),
    /// A part of a page, for `data-load` or a form's `data-target`.
    Fragment(String),
    /// Opens another page, which shows the notice if it is not empty.
    Redirect(Link, String),
    /// Data for a script.
    Json(serde_json::Value),
    /// The same for an action that has failed after its first change. Its status is an error's.
    Unfinished(serde_json::Value),
    /// A file to save: its name and its content.
    Csv(String, Vec<u8>),
}

impl Reply {
    pub(crate) fn fragment(template: &impl Template) -> Outcome {
        Ok(Self::Fragment(template.render()?))
    }

    /// Opens the page `to`.
    pub(crate) fn redirect(to: Link) -> Outcome {
        Ok(Self::done(to, ""))
    }

    /// Reports a finished action on the page `to`.
    pub(crate) fn done(to: Link, notice: impl Into<String>) -> Self {
        Self::Redirect(to, notice.into())
    }

    pub(crate) async fn into_response(self, context: &Context) -> Result<Response, Failure> {
        Ok(match self {
            Self::Page(page) => page.into_response(context).await?,
            Self::Fragment(html) => ([(header::CONTENT_TYPE, HTML)], html).into_response(),
            Self::Json(value) => ([(header::CONTENT_TYPE, "application/json")], value.to_string()).into_response(),
            Self::Unfinished(value) => {
                (StatusCode::CONFLICT, [(header::CONTENT_TYPE, "application/json")], value.to_string()).into_response()
            }
            Self::Csv(name, content) => {
                let disposition = [(header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\""))];
                ([(header::CONTENT_TYPE, "text/csv; charset=utf-8")], disposition, content).into_response()
            }
            Self::Redirect(to, notice) => {
                let notice = context.with_warnings(notice);
                if !notice.is_empty() {
                    // The action is done, so a notice that cannot be set is no failure.
                    drop(NOTICE.set(context, &notice.chars().take(NOTICE_CHARS).collect::<String>(), NOTICE_S));
                }
                let to = format!("{}{to}", base(context));

                // `fetch` would follow a redirect by itself, and the browser would stay on the old page.
                if is_from_script(context) {
                    (StatusCode::NO_CONTENT, [("x-keyward-location", to)]).into_response()
                } else {
                    (StatusCode::SEE_OTHER, [(header::LOCATION, to)]).into_response()
                }
            }
        })
    }
}

/// A whole page: the content within the layout.
pub(crate) struct Page {
    title: String,
    content: String,
    /// The pages above this one.
    trail: Vec<(String, Link)>,
    /// Buttons beside the title.
    actions: Vec<(&'static str, Link)>,
    commands: Vec<Command>,
    /// The address that the browser opens at once.
    refresh: Option<String>,
    /// The page of the navigation to which it belongs, if its name does not say.
    tab: Option<&'static str>,
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, content: &impl Template) -> Result<Self, Failure> {
        let (trail, actions, commands) = Default::default();
        let title = title.into();
        let content = content.render()?;
        Ok(Self { title, content, trail, actions, commands, refresh: None, tab: None })
    }

    /// A page that opens `to` at once. Unlike after a redirect, the browser then sends strict cookies.
    pub(crate) fn refresh(to: String) -> Result<Self, Failure> {
        let page = Self::new("One moment", &Refresh { to: &to })?;
        Ok(Self { refresh: Some(to), ..page })
    }

    /// Adds a link to a page above this one; the topmost first.
    pub(crate) fn below(mut self, label: impl Into<String>, link: Link) -> Self {
        self.trail.push((label.into(), link));
        self
    }

    pub(crate) fn within(self, tab: &'static str) -> Self {
        Self { tab: Some(tab), ..self }
    }

    /// Adds a button beside the title.
    pub(crate) fn action(mut self, label: &'static str, link: Link) -> Self {
        self.actions.push((label, link));
        self
    }

    pub(crate) fn action_if(self, is_offered: bool, label: &'static str, link: Link) -> Self {
        if is_offered { self.action(label, link) } else { self }
    }

    pub(crate) fn command(mut self, command: Command) -> Self {
        self.commands.push(command);
        self
    }

    pub(crate) fn reply(self) -> Reply {
        Reply::Page(Box::new(self))
    }

    async fn into_response(self, context: &Context) -> Result<Response, Failure> {
        // A page that opens another at once leaves the notice to that one.
        let notice = if self.refresh.is_some() { None } else { NOTICE.read::<String>(context) };
        if notice.is_some() {
            NOTICE.clear(context);
        }

        let tab = self.tab.unwrap_or(&context.path);
        let has_navigation = shown_session(context).is_some();
        let entries = if has_navigation { navigation::entries(context, tab).await } else { Vec::new() };
        let layout = Layout {
            tab,
            page: &self,
            session: shown_session(context),
            renew_in_s: context.session.as_ref().and_then(|session| session.renew_in_s(context)),
            current: entries.iter().find(|entry| entry.section.has_tab(&context.path)),
            entries: &entries,
            path: &context.path,
            query: if context.path == "search" { context.param("q") } else { "" },
            base: base(context),
            version: assets::version(),
            notice,
        };
        Ok(([(header::CONTENT_TYPE, HTML)], layout.render()?).into_response())
    }
}

#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    page: &'a Page,
    session: Option<&'a Session>,
    renew_in_s: Option<i64>,
    /// The entry that has this page as a tab.
    current: Option<&'a Entry>,
    entries: &'a [Entry],
    path: &'a str,
    tab: &'a str,
    query: &'a str,
    base: String,
    version: &'a str,
    notice: Option<String>,
}

#[derive(Template)]
#[template(source = r#"<p><a href="{{ to }}">Continue</a></p>"#, ext = "html")]
struct Refresh<'a> {
    to: &'a str,
}

#[derive(Template)]
#[template(source = r#"{% import "parts.html" as parts %}{{ parts::failure(failure) }}"#, ext = "html")]
struct FailureView<'a> {
    failure: &'a Failure,
}

/// Renders a failure: as a fragment for the script, and otherwise as a page.
pub(crate) async fn failure_response(context: &Context, failure: &Failure) -> Response {
    let mut failure = failure.clone();
    if failure.is_denied() && failure.hint.is_empty() && !is_from_script(context) {
        failure.hint = "Your login does not include this page. An administrator can change that.".into();
    }

    let view = FailureView { failure: &failure };
    let title = match failure.status {
        StatusCode::FORBIDDEN => "Not permitted",
        StatusCode::NOT_FOUND => "Not found",
        _ => "The request failed",
    };

    let reply = if is_from_script(context) {
        Reply::fragment(&view)
    } else {
        Page::new(title, &view).map(|mut page| {
            if shown_session(context).is_none() {
                page = page.action("Open the console", Link::to(&format!("{}today", base(context))));
            }
            page.reply()
        })
    };
    let Ok(reply) = reply else { return failure.status.into_response() };
    let response = reply.into_response(context).await;
    (failure.status, response.unwrap_or_default()).into_response()
}

/// The session, if the page gets the navigation. Its links work only directly below `/ui/`.
fn shown_session(context: &Context) -> Option<&Session> {
    if context.has_session_ended() || context.path.contains('/') {
        return None;
    }
    context.session.as_ref()
}

/// Whether the script sent the request, and not a navigation.
pub(crate) fn is_from_script(context: &Context) -> bool {
    context.method == Method::POST || context.headers.contains_key(crate::routes::CSRF_HEADER)
}

/// The relative path from the requested page to the console.
pub(crate) fn base(context: &Context) -> String {
    "../".repeat(context.path.matches('/').count())
}
