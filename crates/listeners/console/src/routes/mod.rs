//! The console's URLs.

pub(crate) mod request;

use axum::Router;
use axum::extract::Request;
use axum::http::Method;
use axum::routing::{MethodFilter, get, on, post};
use futures_util::future::BoxFuture;

use crate::call::{Call, Outcome};
use crate::pages::{
    access_changes, balancer, causes, connections, exchanges, groups, keys, mirrors, operations,
    overview, produce, publish, queue_changes, queues, records, remote, schema_changes, schemas,
    seek, topic_changes, topics,
};
use crate::{api, assets, guard};

/// A URL that needs a session.
pub(crate) struct Route {
    method: Method,
    path: &'static str,
    pub(crate) handler: fn(Call) -> BoxFuture<'static, Outcome>,
}

macro_rules! routes {
    ($($method:ident $path:literal => $handler:path,)*) => {
        &[$(Route {
            method: Method::$method,
            path: $path,
            handler: |call| Box::pin(async move { $handler(&call).await }),
        }),*]
    };
}

/// The names of groups and queues may be any text, even "..", so they are in the query.
static ROUTES: &[Route] = routes! {
    GET "/" => overview::show,
    GET "/broker" => overview::broker,
    GET "/topics" => topics::list,
    GET "/new-topic" => topic_changes::create_form,
    POST "/new-topic" => topic_changes::create,
    GET "/topics/{topic}" => records::browse,
    GET "/topics/{topic}/search" => records::search,
    GET "/topics/{topic}/tail" => records::tail,
    GET "/topics/{topic}/throughput" => topics::throughput,
    GET "/topics/{topic}/partitions" => topics::partitions,
    GET "/topics/{topic}/partitions/{partition}/records/{offset}" => records::show,
    GET "/topics/{topic}/partitions/{partition}/records/{offset}/value" => records::download,
    GET "/topics/{topic}/keys" => keys::list,
    GET "/topics/{topic}/history" => keys::history,
    GET "/topics/{topic}/produce" => produce::form,
    POST "/topics/{topic}/produce" => produce::send,
    GET "/topics/{topic}/config" => topics::config,
    POST "/topics/{topic}/config" => topic_changes::configure,
    GET "/topics/{topic}/trim" => topic_changes::trim_preview,
    POST "/topics/{topic}/trim" => topic_changes::trim,
    GET "/topics/{topic}/delete" => topic_changes::delete_preview,
    POST "/topics/{topic}/delete" => topic_changes::delete,
    GET "/topics/{topic}/consumers" => groups::of_topic,
    GET "/topics/{topic}/add-partitions" => topic_changes::add_partitions_form,
    POST "/topics/{topic}/add-partitions" => topic_changes::add_partitions,
    GET "/groups" => groups::list,
    GET "/group" => groups::show,
    GET "/group/reset" => seek::preview,
    POST "/group/reset" => seek::apply,
    GET "/group/delete" => groups::delete_preview,
    POST "/group/delete" => groups::delete,
    GET "/queues" => queues::list,
    GET "/queue" => queues::show,
    GET "/queue/redrive" => queues::redrive_preview,
    POST "/queue/redrive" => queues::redrive,
    GET "/new-queue" => queue_changes::create_form,
    POST "/new-queue" => queue_changes::create,
    GET "/queue/config" => queue_changes::config,
    POST "/queue/config" => queue_changes::configure,
    GET "/queue/purge" => queue_changes::purge_preview,
    POST "/queue/purge" => queue_changes::purge,
    GET "/queue/delete" => queue_changes::delete_preview,
    POST "/queue/delete" => queue_changes::delete,
    GET "/exchanges" => exchanges::list,
    GET "/exchange" => exchanges::show,
    GET "/new-exchange" => exchanges::create_form,
    POST "/new-exchange" => exchanges::create,
    GET "/exchange/publish" => publish::form,
    POST "/exchange/publish" => publish::send,
    GET "/exchange/bind" => exchanges::bind_form,
    POST "/exchange/bind" => exchanges::bind,
    GET "/exchange/unbind" => exchanges::unbind_preview,
    POST "/exchange/unbind" => exchanges::unbind,
    GET "/exchange/delete" => exchanges::delete_preview,
    POST "/exchange/delete" => exchanges::delete,
    GET "/schemas" => schemas::list,
    GET "/schema" => schemas::show,
    GET "/new-schema" => schema_changes::register_form,
    POST "/new-schema" => schema_changes::register,
    GET "/schema/config" => schema_changes::config_form,
    POST "/schema/config" => schema_changes::configure,
    GET "/schema/delete" => schema_changes::delete_form,
    POST "/schema/delete" => schema_changes::delete,
    GET "/events" => causes::show,
    GET "/operations" => operations::moves,
    GET "/operations/balancer" => balancer::show,
    POST "/operations/balancer" => balancer::configure,
    GET "/operations/transactions" => operations::transactions,
    GET "/operations/mirrors" => mirrors::list,
    GET "/operations/remote" => remote::list,
    GET "/operations/users" => operations::users,
    GET "/operations/acls" => operations::acls,
    GET "/operations/users/new" => access_changes::user_form,
    POST "/operations/users/new" => access_changes::create_user,
    GET "/operations/users/password" => access_changes::password_form,
    POST "/operations/users/password" => access_changes::set_password,
    GET "/operations/users/delete" => access_changes::delete_user_preview,
    POST "/operations/users/delete" => access_changes::delete_user,
    GET "/operations/acls/new" => access_changes::acl_form,
    POST "/operations/acls/new" => access_changes::create_acl,
    GET "/operations/acls/delete" => access_changes::delete_acl_preview,
    POST "/operations/acls/delete" => access_changes::delete_acl,
    GET "/operations/connections" => connections::list,
    GET "/operations/connections/close" => connections::close_preview,
    POST "/operations/connections/close" => connections::close,
    GET "/operations/audit" => operations::audit,
    GET "/api/v1/health" => api::health,
    GET "/api/v1/topics" => api::topics,
    GET "/api/v1/topics/{topic}" => api::topic,
    POST "/api/v1/topics/{topic}/records" => api::produce,
    GET "/api/v1/topics/{topic}/partitions/{partition}/records" => api::read,
    GET "/api/v1/groups" => api::groups,
    GET "/api/v1/queues" => api::queues,
};

/// The method and the path of each console route that needs a session. For tests.
#[doc(hidden)]
#[must_use]
pub fn console_routes() -> Vec<String> {
    ROUTES.iter().map(|route| format!("{} {}", route.method, route.path)).collect()
}

pub(crate) fn router() -> Router {
    let mut router = Router::new()
        .route("/login", get(request::show_login).post(request::log_in))
        .route("/logout", post(request::log_out));
    for asset in assets::ALL {
        router = router
            .route(asset.path, get(|request: Request| std::future::ready(asset.respond(&request))));
    }
    for route in ROUTES {
        let method = MethodFilter::try_from(route.method.clone()).expect("it is GET or POST");
        router =
            router.route(route.path, on(method, move |it: Request| request::handle(route, it)));
    }
    router.fallback(request::not_found).layer(axum::middleware::from_fn(guard::protect))
}

/// The page with the form that posts to `route`.
pub(crate) fn form_of(route: &Route) -> Option<&'static Route> {
    ROUTES.iter().find(|it| {
        route.method == Method::POST && it.method == Method::GET && it.path == route.path
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_openapi_description_has_exactly_the_routes_of_the_api() {
        let description: serde_json::Value =
            serde_json::from_str(include_str!("../assets/openapi.json")).unwrap();
        let mut described = Vec::new();
        for (path, methods) in description["paths"].as_object().unwrap() {
            let methods = methods.as_object().unwrap().keys();
            described
                .extend(methods.map(|method| format!("{} /api/v1{path}", method.to_uppercase())));
        }
        let mut routes = console_routes();
        routes.retain(|route| route.contains(" /api/"));
        routes.sort();
        described.sort();
        assert_eq!(described, routes);
    }
}
