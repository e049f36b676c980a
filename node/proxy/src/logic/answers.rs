//! The error responses of the proxy itself.

use http::StatusCode;

/// A response that says why a request gets no response of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProxyAnswer {
    pub(crate) status: StatusCode,
    pub(crate) text: &'static str,
}

pub(crate) const BAD_HOST: ProxyAnswer =
    ProxyAnswer { status: StatusCode::BAD_REQUEST, text: "the request needs one valid host\n" };

pub(crate) const BAD_PATH: ProxyAnswer = ProxyAnswer {
    status: StatusCode::BAD_REQUEST,
    text: "the path is malformed, or has a dot segment\n",
};

pub(crate) const BAD_BODY: ProxyAnswer =
    ProxyAnswer { status: StatusCode::BAD_REQUEST, text: "the body of the request is malformed\n" };

pub(crate) const SEVERAL_LENGTHS: ProxyAnswer =
    ProxyAnswer { status: StatusCode::BAD_REQUEST, text: "the request has several lengths\n" };

pub(crate) const NO_PASSWORD: ProxyAnswer = ProxyAnswer {
    status: StatusCode::UNAUTHORIZED,
    text: "this route needs a user and a password\n",
};

pub(crate) const NOT_ALLOWED: ProxyAnswer =
    ProxyAnswer { status: StatusCode::FORBIDDEN, text: "this route does not allow your address\n" };

pub(crate) const NOT_OWN_NODE: ProxyAnswer = ProxyAnswer {
    status: StatusCode::FORBIDDEN,
    text: "a name under localhost admits only the node itself; to admit your address, list it in \
           the option `allow` of the route\n",
};

pub(crate) const TOO_MANY_LOGINS: ProxyAnswer = ProxyAnswer {
    status: StatusCode::TOO_MANY_REQUESTS,
    text: "too many passwords wait to be checked; try again\n",
};

pub(crate) const NO_ROUTE: ProxyAnswer =
    ProxyAnswer { status: StatusCode::NOT_FOUND, text: "no route for this host and path\n" };

pub(crate) const UNSUPPORTED_CONNECT: ProxyAnswer =
    ProxyAnswer { status: StatusCode::NOT_IMPLEMENTED, text: "CONNECT is not supported\n" };

pub(crate) const LAST_HOP: ProxyAnswer =
    ProxyAnswer { status: StatusCode::OK, text: "Max-Forwards ends at the proxy\n" };

pub(crate) const UNSUPPORTED_TRACE: ProxyAnswer =
    ProxyAnswer { status: StatusCode::NOT_IMPLEMENTED, text: "the proxy does not answer TRACE\n" };

pub(crate) const UNSUPPORTED_CODING: ProxyAnswer = ProxyAnswer {
    status: StatusCode::NOT_IMPLEMENTED,
    text: "the only transfer coding is chunked\n",
};

pub(crate) const BROKEN: ProxyAnswer = ProxyAnswer {
    status: StatusCode::BAD_GATEWAY,
    text: "the service does not answer correctly\n",
};

pub(crate) const OVERLOADED: ProxyAnswer =
    ProxyAnswer { status: StatusCode::SERVICE_UNAVAILABLE, text: "too many requests are open\n" };

pub(crate) const NO_TASK: ProxyAnswer =
    ProxyAnswer { status: StatusCode::SERVICE_UNAVAILABLE, text: "the service is not running\n" };

pub(crate) const LATE: ProxyAnswer = ProxyAnswer {
    status: StatusCode::GATEWAY_TIMEOUT,
    text: "the service did not answer in time\n",
};
