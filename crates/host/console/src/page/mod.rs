//! The browser page. Its files are embedded in the binary and load nothing from other origins.

use axum::Router;
use axum::http::header;
use axum::routing::get;

/// The entry of a page of the manual. `manual.js` and `.dockerignore` list the same pages.
macro_rules! manual {
    ($file:literal) => {
        (
            concat!("/console/manual/", $file),
            "text/plain; charset=utf-8",
            include_str!(concat!("../../../../../docs/", $file)),
        )
    };
}

/// The path, content type and content of each file.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("index.html")),
    ("/console/style.css", "text/css; charset=utf-8", include_str!("style.css")),
    ("/console/admin.css", "text/css; charset=utf-8", include_str!("admin.css")),
    ("/console/access.js", "text/javascript; charset=utf-8", include_str!("access.js")),
    ("/console/charts.js", "text/javascript; charset=utf-8", include_str!("charts.js")),
    ("/console/config.js", "text/javascript; charset=utf-8", include_str!("config.js")),
    ("/console/dialog.js", "text/javascript; charset=utf-8", include_str!("dialog.js")),
    ("/console/quorum.js", "text/javascript; charset=utf-8", include_str!("quorum.js")),
    ("/console/main.js", "text/javascript; charset=utf-8", include_str!("main.js")),
    ("/console/dom.js", "text/javascript; charset=utf-8", include_str!("dom.js")),
    ("/console/api.js", "text/javascript; charset=utf-8", include_str!("api.js")),
    ("/console/show.js", "text/javascript; charset=utf-8", include_str!("show.js")),
    ("/console/overview.js", "text/javascript; charset=utf-8", include_str!("overview.js")),
    ("/console/topics.js", "text/javascript; charset=utf-8", include_str!("topics.js")),
    ("/console/messages.js", "text/javascript; charset=utf-8", include_str!("messages.js")),
    ("/console/record.js", "text/javascript; charset=utf-8", include_str!("record.js")),
    ("/console/groups.js", "text/javascript; charset=utf-8", include_str!("groups.js")),
    ("/console/health.js", "text/javascript; charset=utf-8", include_str!("health.js")),
    ("/console/produce.js", "text/javascript; charset=utf-8", include_str!("produce.js")),
    ("/console/resend.js", "text/javascript; charset=utf-8", include_str!("resend.js")),
    ("/console/reset.js", "text/javascript; charset=utf-8", include_str!("reset.js")),
    ("/console/nodes.js", "text/javascript; charset=utf-8", include_str!("nodes.js")),
    ("/console/schemas.js", "text/javascript; charset=utf-8", include_str!("schemas.js")),
    ("/console/diff.js", "text/javascript; charset=utf-8", include_str!("diff.js")),
    ("/console/url.js", "text/javascript; charset=utf-8", include_str!("url.js")),
    ("/console/manual.js", "text/javascript; charset=utf-8", include_str!("manual.js")),
    manual!("DISASTER-RECOVERY.md"),
    manual!("FAILOVER.md"),
    manual!("OPERATIONS.md"),
    manual!("TLS.md"),
    manual!("TROUBLESHOOTING.md"),
];

/// The Content-Security-Policy: no other origins, no inline scripts or styles, and no framing.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
    img-src 'self' data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub(crate) fn routes() -> Router {
    let mut router = Router::new();
    for (path, kind, text) in FILES.iter().copied() {
        let headers = [
            (header::CONTENT_TYPE, kind),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
            // Make browsers revalidate: an upgrade changes the files without changing their URLs.
            (header::CACHE_CONTROL, "no-cache"),
        ];
        router = router.route(path, get(move || async move { (headers, text) }));
    }
    router
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_of_each_remedy_is_served_linked_and_in_the_docker_context() {
        for cause in ottla_health::cause::ALL {
            let Some((_, target)) = cause.remedy.split_once("docs/") else { continue };
            let (page, _) = target.split_once(".md").unwrap();
            assert!(
                FILES.iter().any(|file| file.0 == format!("/console/manual/{page}.md")),
                "{page}"
            );
            assert!(include_str!("manual.js").contains(&format!("{page:?}")), "{page}");
            let context = include_str!("../../../../../.dockerignore");
            assert!(context.contains(&format!("!docs/{page}.md")), "{page}");
        }
    }
}
