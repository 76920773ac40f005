//! Commands on roles and tokens, in scripts and at random, and tests of their secrets.

use std::{collections::BTreeMap, sync::OnceLock};

use goldenscript::Command as Line;
use hypertide_proto::{
    ids::{
        AccessId, CertificateId, ChunkId, Csn, DimensionId, DiskId, JobId, NodeId, Rid, TableId,
    },
    scram::ScramVerifier,
};
use proptest::{collection::vec, prelude::*};
use serde::Serialize;

use super::script::{Answer, key_value};
use crate::{
    catalog::{
        Catalog, Changes, Command, Digest, Outcome, Privilege, Rebalancing, RoleChange, RowKey,
        SUPERUSER, Verifier, row::encode, transactions::retention::SETTLED_KEPT_MS,
    },
    encoding::decode,
};

/// Returns the verifier of a password.
pub(super) fn verifier(password: &str) -> Verifier {
    Verifier::from(&ScramVerifier::from_password(password, &[7; 16]))
}

fn digest(text: &str) -> Answer<Digest> {
    Ok(Digest([text.parse()?; 32]))
}

/// Parses the changes among the arguments, such as `login=true` or `limit=none`.
fn changes(line: &Line) -> Answer<Vec<RoleChange>> {
    let change = |(key, value): (&str, &str)| -> Answer<RoleChange> {
        let given = (value != "none").then_some(value);
        Ok(match key {
            "superuser" => RoleChange::Superuser(value.parse()?),
            "login" => RoleChange::Login(value.parse()?),
            "password" => RoleChange::Password(given.map(verifier)),
            "until" => RoleChange::ValidUntil(given.map(str::parse).transpose()?),
            "limit" => RoleChange::ConnectionLimit(given.map(str::parse).transpose()?),
            other => return Err(format!("unknown attribute {other}").into()),
        })
    };
    line.args.iter().filter_map(key_value).map(change).collect()
}

/// Parses the command; returns `None` if the name belongs to another module.
pub(super) fn command(name: &str, words: &[&str], line: &Line) -> Answer<Option<Command>> {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let mut args = line.consume_args();
    Ok(Some(match (name, words) {
        ("role", [name]) => {
            Command::CreateRole { name: (*name).to_owned(), changes: changes(line)? }
        }
        ("alter_role", [name]) => {
            Command::AlterRole { name: (*name).to_owned(), changes: changes(line)? }
        }
        ("drop_role", names) => {
            let if_exists = args.take_key("if_exists").is_some();
            Command::DropRole { names: owned(names), if_exists }
        }
        ("reassign", [from @ .., to]) => {
            Command::ReassignOwned { from: owned(from), to: (*to).to_owned() }
        }
        ("grant" | "revoke", [privileges, roles @ ..]) => {
            let named = |name| Privilege::named(name).ok_or_else(|| format!("no privilege {name}"));
            let privileges = privileges.split('/').map(named).collect::<Result<_, _>>()?;
            Command::GrantPrivileges { roles: owned(roles), privileges, grant: name == "grant" }
        }
        ("first_password", [password]) => {
            Command::SetFirstPassword { verifier: verifier(password) }
        }
        ("token", [secret]) => {
            let expires_ms = args.take_key("until").ok_or("a token expires")?.parse()?;
            Command::AddToken { hash: digest(secret)?, expires_ms }
        }
        ("use_token", [secret, request]) => {
            Command::UseToken { hash: digest(secret)?, request: digest(request)? }
        }
        _ => return Ok(None),
    }))
}

/// Random commands on roles, tokens and certificates. The first superuser and the owner of the random tables are among
/// the roles.
pub(super) fn commands() -> impl Strategy<Value = Command> {
    let name =
        || prop_oneof![4 => "[a-c]", 2 => Just("ann".to_owned()), 1 => Just(SUPERUSER.to_owned())];
    let change = (0u8..5, any::<bool>()).prop_map(|(kind, on)| match kind {
        0 => RoleChange::Superuser(on),
        1 => RoleChange::Login(on),
        2 => RoleChange::Password(on.then(|| password().clone())),
        3 => RoleChange::ValidUntil(on.then_some(5)),
        _ => RoleChange::ConnectionLimit(on.then_some(5)),
    });
    let made =
        (any::<bool>(), name(), vec(change, 0..3)).prop_map(|(new, name, changes)| match new {
            true => Command::CreateRole { name, changes },
            false => Command::AlterRole { name, changes },
        });
    let dropped = (vec(name(), 1..3), any::<bool>())
        .prop_map(|(names, if_exists)| Command::DropRole { names, if_exists });
    let given =
        (vec(name(), 1..3), name()).prop_map(|(from, to)| Command::ReassignOwned { from, to });
    let privileges = proptest::sample::subsequence(Privilege::ALL.to_vec(), 1..3);
    let granted =
        (vec(name(), 1..3), privileges, any::<bool>()).prop_map(|(roles, privileges, grant)| {
            Command::GrantPrivileges { roles, privileges: privileges.into_iter().collect(), grant }
        });
    let hash = || (0u8..8).prop_map(|byte| Digest([byte; 32]));
    let token = (hash(), 0..SETTLED_KEPT_MS)
        .prop_map(|(hash, expires_ms)| Command::AddToken { hash, expires_ms });
    let used = (hash(), hash()).prop_map(|(hash, request)| Command::UseToken { hash, request });
    let first = Just(()).prop_map(|()| Command::SetFirstPassword { verifier: password().clone() });
    let certified = (1u8..6, 0u8..5).prop_map(|(disk, certificate)| Command::RegisterData {
        rid: None,
        name: String::new(),
        disk: DiskId([disk; 16]),
        rpc: String::new(),
        http: String::new(),
        certificate: Some(CertificateId([certificate; 16])),
        zone: None,
    });
    let roles = prop_oneof![4 => made, 1 => dropped, 1 => given, 2 => granted, 1 => first];
    prop_oneof![4 => roles, 1 => token, 1 => used, 2 => certified]
}

/// Returns a verifier. Its computation takes long, therefore there is only one.
fn password() -> &'static Verifier {
    static PASSWORD: OnceLock<Verifier> = OnceLock::new();
    PASSWORD.get_or_init(|| verifier("wonderland"))
}

#[test]
fn no_text_shows_a_password() {
    let secret = verifier("wonderland");
    let changes = vec![RoleChange::Password(Some(secret.clone()))];
    let (name, first) = ("ann".to_owned(), SUPERUSER.to_owned());
    let commands = [
        Command::CreateRole { name, changes: changes.clone() },
        Command::AlterRole { name: first, changes },
        Command::SetFirstPassword { verifier: secret.clone() },
    ];
    let mut catalog = Catalog::default();
    for command in &commands {
        let answer = catalog.apply(command, Default::default(), 1, &mut Changes::default());
        for text in [format!("{command} {command:?}"), format!("{answer:?}")] {
            assert!(!text.contains("SCRAM") && !text.contains(secret.as_str()), "{text}");
        }
    }
    let roles: Vec<_> = catalog.roles().collect();
    assert_eq!(roles.iter().filter(|role| role.password.is_some()).count(), 2);
    let shown = roles.iter().map(|role| format!("{role} {role:?}")).collect::<String>();
    assert!(!format!("{shown} {catalog:?}").contains("SCRAM"));
    // Data nodes store the definitions.
    let copy = String::from_utf8_lossy(&catalog.definitions()).into_owned();
    assert!(copy.contains("ann") && !copy.contains("SCRAM"));
}

#[test]
fn a_verifier_has_the_form_of_postgresql() {
    let text = verifier("wonderland").as_str().to_owned();
    assert!(text.starts_with("SCRAM-SHA-256$4096:"), "{text}");
    assert_eq!(Verifier::parse(&text).expect("it is one").as_str(), text);
    assert_eq!(Verifier::parse("wonderland"), None);
}

/// The log and the rows of an earlier version lack the fields of this one.
#[test]
fn earlier_logs_and_catalogs_are_readable() {
    #[derive(Serialize)]
    enum EarlierCommand {
        RegisterData { rid: Option<Rid>, name: String, disk: DiskId, rpc: String, http: String },
    }
    #[derive(Serialize)]
    struct EarlierCounters {
        time_ms: u64,
        table: TableId,
        dimension: DimensionId,
        chunk: ChunkId,
        node: NodeId,
        job: JobId,
        clocks: BTreeMap<AccessId, u64>,
        rebalancing: Rebalancing,
    }
    let (name, rpc, http) = ("d1".to_owned(), String::new(), String::new());
    let register =
        EarlierCommand::RegisterData { rid: None, name, disk: DiskId([1; 16]), rpc, http };
    let register: Command = decode(&encode(&register)).expect("it is one");
    assert!(matches!(register, Command::RegisterData { certificate: None, .. }));
    let counters = EarlierCounters {
        time_ms: 5,
        table: TableId(1),
        dimension: DimensionId(1),
        chunk: ChunkId(1),
        node: NodeId(0),
        job: JobId(0),
        clocks: BTreeMap::new(),
        rebalancing: Rebalancing::default(),
    };
    let rows = [(RowKey::Counters.to_bytes(), encode(&counters))];
    let mut catalog = Catalog::from_rows(rows).expect("they are rows");
    catalog.check().expect("it is sound");
    assert!(catalog.role(SUPERUSER).is_some_and(|role| role.superuser && role.login));
    let set = Command::SetFirstPassword { verifier: verifier("wonderland") };
    let answer = catalog.apply(&set, Csn(1), 5, &mut Changes::default());
    assert_eq!(answer, Ok(Outcome::Done));
    // In an open cluster, a program of that time can read the rows of data nodes.
    catalog.apply(&register, Csn(2), 5, &mut Changes::default()).expect("it is new");
    let row = catalog.row(&RowKey::Data(NodeId(1))).expect("it is there");
    assert!(!String::from_utf8_lossy(&row).contains("certificate"));
}
