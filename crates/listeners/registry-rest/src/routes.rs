//! The paths of the REST API, and their handlers.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use futures_util::future::BoxFuture;
use hyper::{Method, Uri};
use matchit::Router;
use tidelog_types::Tree;

use crate::request::Request;
use crate::{Failure, Outcome, schemas, settings, subjects};

pub(crate) type Handler = fn(&Request) -> BoxFuture<'_, Outcome>;

macro_rules! routes {
    ($($method:ident $path:literal => $handler:path,)*) => {
        &[$((Method::$method, $path, |request| Box::pin($handler(request)))),*]
    };
}

static ROUTES: &[(Method, &str, Handler)] = routes! {
    GET "/" => schemas::root,
    GET "/schemas" => schemas::list,
    GET "/schemas/types" => schemas::types,
    GET "/schemas/ids/{id}" => schemas::get,
    GET "/schemas/ids/{id}/schema" => schemas::text,
    GET "/schemas/ids/{id}/subjects" => schemas::subjects,
    GET "/schemas/ids/{id}/versions" => schemas::versions,
    GET "/schemas/guids/{guid}" => schemas::get,
    GET "/contexts" => schemas::contexts,
    GET "/subjects" => subjects::list,
    POST "/subjects/{subject}" => subjects::look_up,
    DELETE "/subjects/{subject}" => subjects::delete,
    GET "/subjects/{subject}/versions" => subjects::versions,
    POST "/subjects/{subject}/versions" => subjects::register,
    GET "/subjects/{subject}/versions/{version}" => subjects::version,
    DELETE "/subjects/{subject}/versions/{version}" => subjects::delete_version,
    GET "/subjects/{subject}/versions/{version}/schema" => subjects::text,
    GET "/subjects/{subject}/versions/{version}/referencedby" => subjects::referenced_by,
    POST "/compatibility/subjects/{subject}/versions" => subjects::check,
    POST "/compatibility/subjects/{subject}/versions/{version}" => subjects::check,
    GET "/config" => settings::config,
    PUT "/config" => settings::set_config,
    DELETE "/config" => settings::delete_config,
    GET "/config/{subject}" => settings::config,
    PUT "/config/{subject}" => settings::set_config,
    DELETE "/config/{subject}" => settings::delete_config,
    GET "/mode" => settings::mode,
    PUT "/mode" => settings::set_mode,
    GET "/mode/{subject}" => settings::mode,
    PUT "/mode/{subject}" => settings::set_mode,
    DELETE "/mode/{subject}" => settings::delete_mode,
};

/// The methods of each path. This is axum's router without its services, because a request must be
/// authenticated and counted before it is routed.
static ROUTER: LazyLock<Router<Vec<(Method, Handler)>>> = LazyLock::new(|| {
    let mut methods = BTreeMap::<_, Vec<_>>::new();
    for (method, path, handler) in ROUTES {
        methods.entry(*path).or_default().push((method.clone(), *handler));
    }
    let mut router = Router::new();
    for (path, methods) in methods {
        router.insert(path, methods).expect("the paths don't conflict");
    }
    router
});

/// Lists the registry's routes as `METHOD PATH`, so that a test can check the access to each.
#[doc(hidden)]
#[must_use]
pub fn registry_routes() -> Vec<String> {
    ROUTES.iter().map(|(method, path, _)| format!("{method} {path}")).collect()
}

/// Returns a request's handler and its parameters: those of the query by name, and those of the path
/// by their name in braces.
pub(crate) fn find(
    method: &Method,
    uri: &Uri,
) -> Result<(Handler, BTreeMap<String, String>), Failure> {
    let path = uri.path().strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(uri.path());
    // Serializers probe for newer features, such as /associations, and go on after a 404.
    let found = ROUTER.at(path).map_err(|_| Failure::new(404, "there is nothing at this URL"))?;
    let route = found.value.iter().find(|(accepted, _)| accepted == method);
    let (_, handler) =
        route.ok_or_else(|| Failure::new(405, "this URL does not take this method"))?;
    let query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned();
    let mut params = BTreeMap::from_items(query.filter(|(name, _)| !name.starts_with('{')));
    params.extend(found.params.iter().map(|(name, value)| (format!("{{{name}}}"), decode(value))));
    Ok((*handler, params))
}

/// Decodes a segment of a path, in which `+` and `&` stand for themselves.
fn decode(segment: &str) -> String {
    let pair = format!("={}", segment.replace('+', "%2B").replace('&', "%26"));
    form_urlencoded::parse(pair.as_bytes()).map(|(_, value)| value.into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_decoded_and_cannot_come_from_the_query() {
        let params = |method, uri| {
            find(&method, &Uri::from_static(uri)).map(|it| it.1).map_err(|it| it.code)
        };
        assert_eq!(
            params(Method::GET, "/subjects/a%2Fb+c&d=e/versions/").unwrap()["{subject}"],
            "a/b+c&d=e"
        );
        assert_eq!(params(Method::GET, "/config?%7Bsubject%7D=a"), Ok(BTreeMap::new()));
        assert_eq!(params(Method::GET, "/associations"), Err(404));
        assert_eq!(params(Method::POST, "/"), Err(405));
    }
}
