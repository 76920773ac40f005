//! `pg_stat_ssl` and `pg_stat_gssapi`: the encryption of each backend's connection.

use hypertide_runtime::{
    access::{Object, Right},
    backends::BackendReport,
};
use hypertide_sql::pg_types::numeric::Numeric;
use hypertide_write::waits::survey::SessionSurvey;

use crate::{row_source::SystemTableContext, typed_row::typed_row};

typed_row! {
    /// Row of `pg_stat_ssl`.
    pub(crate) struct TlsStatusRow {
        pid: Int4,
        ssl: Bool,
        version: Option<Text>,
        cipher: Option<Text>,
        bits: Option<Int4>,
        client_dn: Option<Text>,
        client_serial: Option<Numeric>,
        issuer_dn: Option<Text>,
    }
}

pub(crate) fn tls(context: &SystemTableContext<'_>, survey: &SessionSurvey) -> Vec<TlsStatusRow> {
    let rows = visible_backends(context, survey).into_iter().map(|backend| {
        let suite = backend.activity.cipher_suite.as_deref();
        let names = backend.activity.certificate.as_ref();
        TlsStatusRow {
            pid: backend.pid.into(),
            client_dn: names.map(|own| own.subject.clone()),
            client_serial: names.and_then(|own| Numeric::parse(&own.serial).ok()),
            issuer_dn: names.map(|own| own.issuer.clone()),
            ssl: suite.is_some(),
            version: suite
                .map(|suite| if suite.starts_with("TLS13") { "TLSv1.3" } else { "TLSv1.2" }.into()),
            cipher: suite.map(|suite| suite.replace("TLS13", "TLS")),
            bits: suite.map(|suite| if suite.contains("AES_128") { 128 } else { 256 }),
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_stat_gssapi`.
    pub(crate) struct GssapiStatusRow {
        pid: Int4,
        gss_authenticated: Bool = false,
        principal: Option<Text> = None,
        encrypted: Bool = false,
    }
}

pub(crate) fn gssapi(
    context: &SystemTableContext<'_>,
    survey: &SessionSurvey,
) -> Vec<GssapiStatusRow> {
    visible_backends(context, survey)
        .into_iter()
        .map(|backend| GssapiStatusRow { pid: backend.pid.into() })
        .collect()
}

fn visible_backends<'a>(
    context: &SystemTableContext<'_>,
    survey: &'a SessionSurvey,
) -> Vec<&'a BackendReport> {
    let sees_all = context.rights.allows(Right::Monitor, Object::View("pg_stat_activity"));
    let backends = survey.reports.values().flat_map(|report| &report.backends);
    backends.filter(|backend| sees_all || backend.role == context.rights.name()).collect()
}
