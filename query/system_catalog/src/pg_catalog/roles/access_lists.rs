//! Access control lists in `pg_catalog`: the columns of type `aclitem[]`, their functions, `pg_default_acl` and `pg_shdepend`.

use std::collections::BTreeSet;

use arrow::array::AsArray as _;
use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{AclObject, DEFAULT_SCHEMA, DatabaseId, Reject, RoleId},
};
use hypertide_proto::{
    acl::{AclItem, AclKind, AclMode, PUBLIC},
    ids::TableId,
};
use hypertide_runtime::Error;

use crate::{
    pg_catalog::{
        functions::{number, text},
        oid,
        oid::SessionCatalog,
    },
    typed_row::typed_row,
    user_routines::routine_oid,
};

/// OID of the first row of `pg_default_acl`.
const FIRST_DEFAULT_ACL: i64 = 2_150_000_000;
const PG_AUTHID: i64 = 1260;
const PG_DATABASE: i64 = 1262;

type ItemTexts = Option<Vec<String>>;

/// Returns the privileges on a table that concern its columns.
pub(crate) fn column_privileges() -> AclMode {
    AclMode::INSERT | AclMode::SELECT | AclMode::UPDATE | AclMode::REFERENCES
}

/// Returns `relacl`.
pub(crate) fn of_relation(image: &Image, id: TableId) -> ItemTexts {
    changed_list(image, &AclObject::Relation(id))
}

/// Returns `datacl`.
pub(crate) fn of_database(image: &Image, id: DatabaseId) -> ItemTexts {
    changed_list(image, &AclObject::Database(id))
}

/// Returns `nspacl`. The initial list of `public` is not the one for which NULL stands.
pub(crate) fn of_schema(image: &Image, name: &str) -> ItemTexts {
    let list = image
        .catalog
        .access_list(&AclObject::Schema(image.catalog.database_id(), name.to_owned()))?;
    (!list.is_initial || name == DEFAULT_SCHEMA).then(|| texts(&list.items))
}

pub(crate) fn changed_list(image: &Image, object: &AclObject) -> ItemTexts {
    image.catalog.access_list(object).filter(|list| !list.is_initial).map(|list| texts(&list.items))
}

fn texts(items: &[AclItem]) -> Vec<String> {
    items.iter().map(ToString::to_string).collect()
}

/// `acldefault(kind, owner)`.
pub(super) fn default_list(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<ItemTexts, Error> {
    let Some((kind, owner)) = text(values, 0).zip(number(values, 1)) else { return Ok(None) };
    let owner = &super::name(relations, owner).unwrap_or_else(|| owner.to_string());
    let own = |privileges| AclItem::new(owner, owner, privileges);
    let common = |privileges| vec![AclItem::new(PUBLIC, owner, privileges), own(privileges)];
    Ok(Some(texts(&match kind.as_str() {
        "r" => AclKind::Table.default_acl(owner),
        "s" => AclKind::Sequence.default_acl(owner),
        "n" => AclKind::Schema.default_acl(owner),
        "d" => AclKind::Database.default_acl(owner),
        "c" => Vec::new(),
        "f" => AclKind::Routine.default_acl(owner),
        "l" | "T" => common(AclMode::USAGE),
        "F" | "S" => vec![own(AclMode::USAGE)],
        "L" => vec![own(AclMode::SELECT | AclMode::UPDATE)],
        "p" => vec![own(AclMode::SET | AclMode::ALTER_SYSTEM)],
        "t" => vec![own(AclMode::CREATE)],
        _ => {
            return Err(Error::of(
                "22023",
                format_args!("unrecognized object type abbreviation: {kind}"),
            ));
        }
    })))
}

/// Replaces the names in a list by OIDs, for `aclexplode`.
pub(super) fn with_role_oids(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<ItemTexts, Error> {
    let [ScalarValue::List(lists)] = values else { return Ok(None) };
    let Some(items) = lists.iter().next().flatten() else { return Ok(None) };
    let oid_of = |name: String| {
        let oid = if name == PUBLIC { Some(0) } else { super::oid(relations, &name) };
        oid.map(|oid| oid.to_string()).ok_or(Reject::UnknownRole(name))
    };
    let items = items.as_string_opt::<i32>().into_iter().flatten().map(|text| {
        let item: Option<AclItem> = text.and_then(|text| text.parse().ok());
        let item =
            item.ok_or_else(|| Error::of("22004", "ACL arrays must not contain null values"))?;
        Ok(AclItem { grantee: oid_of(item.grantee)?, grantor: oid_of(item.grantor)?, ..item }
            .to_string())
    });
    items.collect::<Result<_, _>>().map(Some)
}

typed_row! {
    /// Row of `pg_default_acl`.
    pub(crate) struct DefaultAclRow {
        oid: Oid,
        defaclrole: Oid,
        defaclnamespace: Oid,
        defaclobjtype: Char,
        defaclacl: AclArray,
    }
}

pub(crate) fn defaults(image: &Image) -> Vec<DefaultAclRow> {
    let rows = (FIRST_DEFAULT_ACL..).zip(image.catalog.default_privileges()).map(
        |(oid, (future, items))| DefaultAclRow {
            oid,
            defaclrole: super::of_owner(image, &future.creator),
            defaclnamespace: future.schema.as_deref().map_or(0, oid::of_schema),
            defaclobjtype: match future.kind {
                AclKind::Table => 'r',
                AclKind::Sequence => 'S',
                AclKind::Schema => 'n',
                AclKind::Database => 'd',
                AclKind::Routine => 'f',
            },
            defaclacl: texts(items),
        },
    );
    rows.collect()
}

typed_row! {
    /// Row of `pg_shdepend`: a role owns a database, a schema or a relation, or occurs in its list.
    pub(crate) struct RoleDependencyRow {
        dbid: Oid,
        classid: Oid,
        objid: Oid,
        objsubid: Int4 = 0,
        refclassid: Oid = PG_AUTHID,
        refobjid: Oid,
        deptype: Char,
    }
}

pub(crate) fn dependencies(image: &Image) -> Vec<RoleDependencyRow> {
    let catalog = &image.catalog;
    let database = i64::from(catalog.database_id().oid());
    let mut rows = Vec::new();
    for (object, owner) in catalog.objects_with_owners() {
        let (dbid, classid, objid) = match &object {
            AclObject::Database(id) => (0, PG_DATABASE, id.oid().into()),
            AclObject::Schema(_, name) => (database, oid::PG_NAMESPACE, oid::of_schema(name)),
            AclObject::Relation(id) => (database, oid::PG_CLASS, oid::of_relation(*id)),
            AclObject::Routine(id) => (database, oid::PG_PROC, routine_oid(*id).into()),
            AclObject::Future(_) => unreachable!("future objects have no owners"),
        };
        let list = catalog.access_list(&object).expect("the object exists");
        let named = list.items.iter().flat_map(|item| [item.grantee.as_str(), &item.grantor]);
        rows.extend(named.chain([owner]).collect::<BTreeSet<_>>().into_iter().filter_map(|role| {
            let refobjid = catalog.role_id(role).filter(|id| *id != RoleId::SUPERUSER)?.0.into();
            Some(RoleDependencyRow {
                dbid,
                classid,
                objid,
                refobjid,
                deptype: if role == owner { 'o' } else { 'a' },
            })
        }));
    }
    rows
}
