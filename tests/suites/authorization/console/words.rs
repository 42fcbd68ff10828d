//! The console's pages have no backticks, no ids in place of names, and no advice that is meant for a terminal.

use keyward_tests::server::{ROOT, Server};
use serde_json::json;

use super::Browser;

/// Parts of ids, of the API's fields and of a terminal's markup.
const FOREIGN: [&str; 7] = ["`", "pv_", "rule access-", "id:", "entity:", "keyward+", "egressOnly"];
/// The commands that start a program or a session in a terminal.
const TERMINAL_ONLY: [&str; 2] = ["run", "login"];

/// The text of a page, without its equivalent and folded commands, and without source texts.
fn text_of(page: &str) -> String {
    let mut page = page.to_owned();
    for (start, end) in
        [(r#"<section class="commands""#, "</section>"), (r#"<code class="folded""#, "</code>"), ("<pre", "</pre>")]
    {
        while let Some(from) = page.find(start) {
            let length = page[from..].find(end).unwrap();
            page.replace_range(from..from + length, "");
        }
    }
    page.split('<').filter_map(|part| Some(part.split_once('>')?.1)).collect::<Vec<_>>().join(" ")
}

/// The links of the parts that the script loads.
fn parts_of(page: &str) -> Vec<String> {
    let links = page.split(r#"data-load=""#).skip(1).map(|rest| rest.split('"').next().unwrap());
    links.map(|link| link.replace("&#38;", "&").replace("&amp;", "&")).collect()
}

#[test]
fn pages_speak_the_words_of_people() {
    let server = Server::dev();
    let mut root = server.client();
    let key = json!({ "data": { "STRIPE_KEY": "sk_live_Zx81kQpw7Lm2Vb82Lq0xTe5d" } });
    root.post("secret/data/prod/shop", &key).expect(200);
    root.post("sys/people", &json!({ "name": "ann", "groups": ["developers"] })).expect(200);
    for (who, level, path) in [("developers", "names", "secret/prod/"), ("ann", "write", "secret/dev/")] {
        root.post("sys/access/allow", &json!({ "who": who, "level": level, "path": path })).expect(200);
    }

    let browser = Browser::log_in(&mut root, ROOT);
    let leak = "kind=secret&target=secret/prod/shop";
    let opened = browser.send(&mut root, "POST /ui/incident-open", leak).expect(204);
    let (_, incident) =
        opened.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("x-keyward-location")).unwrap();

    let pages = [
        "today",
        "secret?path=secret/prod/shop",
        "person?name=ann",
        "access?path=secret/prod/",
        "access-review",
        "rules",
        "rule-version?version=pv_1",
        "who-can?path=secret/dev/shop",
        "explain?principal=ann&path=secret/prod/shop",
        "approvals",
        "incidents",
        incident.as_str(),
        "rotations",
        "grants",
        "leases",
        "reports?report=exposure&principal=ann",
        "audit",
    ];
    let mut links = pages.map(str::to_owned).to_vec();
    let mut all = String::new();
    while let Some(link) = links.pop() {
        let (path, query) = link.split_once('?').unwrap_or((&link, ""));
        let page = browser.send(&mut root, &format!("GET /ui/{path}"), query).expect(200).text();
        links.extend(parts_of(&page));

        let text = text_of(&page);
        for foreign in FOREIGN {
            assert!(!text.contains(foreign), "{link} shows {foreign}: {text}");
        }
        for command in text.split("keyward ").skip(1).filter(|rest| rest.starts_with(char::is_lowercase)) {
            assert!(TERMINAL_ONLY.iter().any(|own| command.starts_with(own)), "{link} advises keyward {command}");
        }
        all += &text;
    }

    for words in ["developers may see the names in everything in secret/prod/", "an access entry, through the group"] {
        assert!(all.contains(words), "{words}");
    }
}
