//! Applications: secrets whose paths differ only in the environment.

/// The usual names of environments, in the order in which a change passes them.
const STAGES: [&str; 13] = [
    "local",
    "sandbox",
    "dev",
    "development",
    "test",
    "qa",
    "uat",
    "stage",
    "staging",
    "preprod",
    "prod",
    "production",
    "live",
];

/// The position of a name such as `prod/` or `kv-prod` among the stages.
pub fn stage(name: &str) -> Option<usize> {
    name.split(['-', '_', '.', '/']).find_map(|word| STAGES.iter().position(|stage| stage.eq_ignore_ascii_case(word)))
}

/// Whether the path `to` is in a later stage than the path `from`, as staging is after dev. No stage follows production.
pub fn is_later_stage(from: &str, to: &str) -> bool {
    let [from, to] = [from, to].map(|path| split(path).and_then(|(_, environment, _)| stage(environment)));
    from.is_some() && from < to && from < stage("prod")
}

/// The text before the environment of a path, the environment, and the text after it. An environment is a whole part of
/// the path, or else the end of one, as in `shop-prod`.
pub fn split(path: &str) -> Option<(&str, &str, &str)> {
    let candidates = cuts(path).filter_map(|(before, name, after)| {
        let word = name.split(['-', '_', '.']).next()?;
        let is_inside = !before.is_empty() && !before.ends_with('/');
        stage(word).map(|_| ((word != name, is_inside), (before, name, after)))
    });

    // Of several candidates, a bare name such as `prod` wins, then one that begins its part.
    candidates.min_by_key(|(doubts, _)| *doubts).map(|(_, parts)| parts)
}

/// The ways to split a path that has no usual environment. Before the name of a known application, any folder is an
/// environment, as in `secret/preview/shop`.
pub fn folders(path: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    cuts(path).filter(|(_, name, after)| !name.is_empty() && !after.is_empty())
}

/// For each word of a path: the text before it, the text from there to the next slash, and the rest.
fn cuts(path: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    let starts = path.match_indices(['/', '-', '_', '.']).map(|(at, _)| at + 1);
    std::iter::once(0).chain(starts).map(move |start| {
        let (before, rest) = path.split_at(start);
        let (name, after) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        (before, name, after)
    })
}
