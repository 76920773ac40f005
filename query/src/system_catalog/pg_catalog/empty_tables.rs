//! Tables of `pg_catalog` for features that Hypertide does not have. Tools query them, so they exist without rows.

use crate::system_catalog::{
    row_source::NoRows,
    typed_row::{TypedColumn, cell_types},
};

/// Declares the columns of tables that need no row type.
macro_rules! empty_tables {
    ($($table:ident { $($column:ident: $kind:ident),* $(,)? })*) => {$(
        pub(crate) const $table: NoRows =
            NoRows(&[$(TypedColumn::new::<cell_types::$kind>(stringify!($column))),*]);
    )*};
}

empty_tables! {
    COLLATION {
        oid: Oid, collname: Name, collnamespace: Oid, collowner: Oid, collprovider: Char,
        collisdeterministic: Bool, collencoding: Int4, collcollate: Text, collctype: Text,
        colliculocale: Text, collversion: Text,
    }
    CONVERSION {
        oid: Oid, conname: Name, connamespace: Oid, conowner: Oid, conforencoding: Int4,
        contoencoding: Int4, conproc: RegProc, condefault: Bool,
    }
    DB_ROLE_SETTING { setdatabase: Oid, setrole: Oid, setconfig: TextArray }
    DEFAULT_ACL {
        oid: Oid, defaclrole: Oid, defaclnamespace: Oid, defaclobjtype: Char, defaclacl: TextArray,
    }
    ENUM { oid: Oid, enumtypid: Oid, enumsortorder: Float4, enumlabel: Name }
    EVENT_TRIGGER {
        oid: Oid, evtname: Name, evtevent: Name, evtowner: Oid, evtfoid: Oid, evtenabled: Char,
        evttags: TextArray,
    }
    FOREIGN_DATA_WRAPPER {
        oid: Oid, fdwname: Name, fdwowner: Oid, fdwhandler: Oid, fdwvalidator: Oid,
        fdwacl: TextArray, fdwoptions: TextArray,
    }
    FOREIGN_SERVER {
        oid: Oid, srvname: Name, srvowner: Oid, srvfdw: Oid, srvtype: Text, srvversion: Text,
        srvacl: TextArray, srvoptions: TextArray,
    }
    FOREIGN_TABLE { ftrelid: Oid, ftserver: Oid, ftoptions: TextArray }
    INHERITS { inhrelid: Oid, inhparent: Oid, inhseqno: Int4, inhdetachpending: Bool }
    LARGEOBJECT_METADATA { oid: Oid, lomowner: Oid, lomacl: TextArray }
    OPCLASS {
        oid: Oid, opcmethod: Oid, opcname: Name, opcnamespace: Oid, opcowner: Oid, opcfamily: Oid,
        opcintype: Oid, opcdefault: Bool, opckeytype: Oid,
    }
    OPFAMILY { oid: Oid, opfmethod: Oid, opfname: Name, opfnamespace: Oid, opfowner: Oid }
    PARAMETER_ACL { oid: Oid, parname: Text, paracl: TextArray }
    PARTITIONED_TABLE {
        partrelid: Oid, partstrat: Char, partnatts: Int2, partdefid: Oid, partattrs: Int2Array,
        partclass: OidArray, partcollation: OidArray, partexprs: NodeTree,
    }
    POLICY {
        oid: Oid, polname: Name, polrelid: Oid, polcmd: Char, polpermissive: Bool,
        polroles: OidArray, polqual: NodeTree, polwithcheck: NodeTree,
    }
    PUBLICATION {
        oid: Oid, pubname: Name, pubowner: Oid, puballtables: Bool, pubinsert: Bool,
        pubupdate: Bool, pubdelete: Bool, pubtruncate: Bool, pubviaroot: Bool,
    }
    PUBLICATION_NAMESPACE { oid: Oid, pnpubid: Oid, pnnspid: Oid }
    PUBLICATION_REL { oid: Oid, prpubid: Oid, prrelid: Oid, prqual: NodeTree, prattrs: Int2Array }
    RANGE {
        rngtypid: Oid, rngsubtype: Oid, rngmultitypid: Oid, rngcollation: Oid, rngsubopc: Oid,
        rngcanonical: RegProc, rngsubdiff: RegProc,
    }
    SECLABEL { objoid: Oid, classoid: Oid, objsubid: Int4, provider: Text, label: Text }
    SHDESCRIPTION { objoid: Oid, classoid: Oid, description: Text }
    STATISTIC_EXT {
        oid: Oid, stxrelid: Oid, stxname: Name, stxnamespace: Oid, stxowner: Oid,
        stxstattarget: Int4, stxkeys: Int2Array, stxkind: CharArray, stxexprs: NodeTree,
    }
    SUBSCRIPTION {
        oid: Oid, subdbid: Oid, subskiplsn: Lsn, subname: Name, subowner: Oid, subenabled: Bool,
        subbinary: Bool, substream: Bool, subtwophasestate: Char, subdisableonerr: Bool,
        subconninfo: Text, subslotname: Name, subsynccommit: Text, subpublications: TextArray,
    }
    TRANSFORM { oid: Oid, trftype: Oid, trflang: Oid, trffromsql: RegProc, trftosql: RegProc }
    TRIGGER {
        oid: Oid, tgrelid: Oid, tgparentid: Oid, tgname: Name, tgfoid: Oid, tgtype: Int2,
        tgenabled: Char, tgisinternal: Bool, tgconstrrelid: Oid, tgconstrindid: Oid,
        tgconstraint: Oid, tgdeferrable: Bool, tginitdeferred: Bool, tgnargs: Int2,
        tgattr: Int2Array, tgargs: Bytea, tgqual: NodeTree, tgoldtable: Name, tgnewtable: Name,
    }
    TS_CONFIG { oid: Oid, cfgname: Name, cfgnamespace: Oid, cfgowner: Oid, cfgparser: Oid }
    TS_DICT {
        oid: Oid, dictname: Name, dictnamespace: Oid, dictowner: Oid, dicttemplate: Oid,
        dictinitoption: Text,
    }
    TS_PARSER {
        oid: Oid, prsname: Name, prsnamespace: Oid, prsstart: RegProc, prstoken: RegProc,
        prsend: RegProc, prsheadline: RegProc, prslextype: RegProc,
    }
    TS_TEMPLATE {
        oid: Oid, tmplname: Name, tmplnamespace: Oid, tmplinit: RegProc, tmpllexize: RegProc,
    }
    USER_MAPPINGS {
        umid: Oid, srvid: Oid, srvname: Name, umuser: Oid, usename: Name, umoptions: TextArray,
    }
    USER_MAPPING { oid: Oid, umuser: Oid, umserver: Oid, umoptions: TextArray }
}
