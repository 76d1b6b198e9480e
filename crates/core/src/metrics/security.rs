//! The metrics of authentication, authorization, quotas and auditing.

use super::catalogue as m;
use super::page::Page;
use crate::security::Security;

pub(super) fn show(page: &mut Page, security: &Security) {
    page.one(&m::AUTHENTICATION_FAILURES, security.failed_logins.value());
    page.one(&m::AUTHORIZATION_DENIALS, security.denied.value());
    page.one(&m::AUTHORIZATION_WARNINGS, security.would_deny.value());
    page.one(&m::QUOTA_EXCEEDED, security.over_quota.value());
    page.one(&m::AUDIT_EVENTS, security.audit.written.value());
    page.one(&m::AUDIT_EVENTS_LOST, security.audit.lost.value());
    page.one(&m::OIDC_REFRESH_FAILED, u8::from(security.oidc.problem().is_some()));
}
