//! Tests on folders, and of the refusals that precede any request.

use std::fs;

use hypertide_proto::ids::ClusterId;
use tempfile::TempDir;

use crate::{bundle::PART_BYTES, *};

fn folder() -> (TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&Location::Folder(dir.path().into()), None).unwrap();
    (dir, store)
}

fn write(store: &Store, name: &str, body: &[u8]) -> Result<u64, Error> {
    let mut writer = BundleWriter::new(store, name.to_owned());
    writer.write(body)?;
    writer.finish(&body.len())
}

fn read(store: &Store, name: &str) -> Result<bytes::Bytes, Error> {
    let (length, mut reader) = BundleReader::open(store, name)?;
    reader.read(length)
}

#[test]
fn bodies_around_the_size_of_a_part_come_back_whole_and_in_ranges() {
    let (_dir, store) = folder();
    let all = Vec::from_iter(0..251).repeat(4 * PART_BYTES / 250);
    for length in [0, 30, PART_BYTES, PART_BYTES + 9, 4 * PART_BYTES + 1] {
        let (name, body) = (format!("b{length}"), &all[..length]);
        write(&store, &name, body).unwrap();
        assert!(matches!(write(&store, &name, &all[1..PART_BYTES + 2]), Err(Error::Exists(_))));
        assert!(read(&store, &name).unwrap() == body);
        let (_, reader) = BundleReader::open::<usize>(&store, &name).unwrap();
        let start = length.saturating_sub(20);
        assert_eq!(
            reader.body().read_range(&store, start as u64..length as u64).unwrap(),
            body[start..]
        );
    }
}

#[test]
fn a_changed_shortened_missing_or_renamed_object_is_an_error() {
    let (dir, store) = folder();
    write(&store, "b", &vec![7; PART_BYTES + 99]).unwrap();
    let paths =
        Vec::from_iter(fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()));
    assert_eq!(paths.len(), 2);
    for path in paths {
        let good = fs::read(&path).unwrap();
        for bad in [[&[8], &good[1..]].concat(), good[..good.len() - 1].to_vec(), Vec::new()] {
            fs::write(&path, bad).unwrap();
            assert!(matches!(read(&store, "b"), Err(Error::Damaged(..))));
        }
        fs::remove_file(&path).unwrap();
        assert!(matches!(read(&store, "b"), Err(Error::Missing(_))));
        fs::write(&path, good).unwrap();
    }
    fs::rename(dir.path().join("b"), dir.path().join("c")).unwrap();
    assert!(matches!(read(&store, "c"), Err(Error::Damaged(..))));
}

#[test]
fn only_an_unused_location_is_claimed() {
    let (_dir, store) = folder();
    let refusal = |store: &Store, id| store.claim(ClusterId([id; 16])).unwrap_err().to_string();
    (0..2).for_each(|_| store.claim(ClusterId([1; 16])).unwrap());
    assert!(refusal(&store, 2).contains("another cluster"));
    write(&store, &names::round(1), b"").unwrap();
    assert!(refusal(&store, 1).contains("an earlier archive"));
    store.delete(vec![names::MARKER.to_owned()]).unwrap();
    assert!(refusal(&store, 1).contains("not empty"));
}

#[test]
fn refusals_do_not_repeat_keys() {
    let (dir, _) = folder();
    let (path, bucket) = (dir.path().join("keys"), "s3://b/p".parse::<Location>().unwrap());
    let keys = "key = 'k'\nsecret = 'HIDDEN'";
    let files = [
        keys.to_owned(),
        "secret = HIDDEN".to_owned(),
        "endpoint = 'http://127.0.0.1'\nkey = ''\nsecret = 'HIDDEN'".to_owned(),
        format!("endpoint = 'http://k:HIDDEN@127.0.0.1'\n{keys}"),
        format!("endpoint = 'http://127.0.0.1:99999'\n{keys}"),
    ];
    for text in files {
        fs::write(&path, text).unwrap();
        assert!(
            matches!(Store::open(&bucket, Some(&path)), Err(Error::Refused(why)) if !why.contains("HIDDEN"))
        );
    }
    assert!(matches!(Store::open(&bucket, None), Err(Error::Refused(_))));
    for text in [
        "",
        "s3:/b/p",
        "s3://",
        "s3://k:HIDDEN@b",
        "s3://b/p?secret=HIDDEN",
        "gs://b",
        "s3://b/../c",
    ] {
        assert!(!text.parse::<Location>().unwrap_err().to_string().contains("HIDDEN"));
    }
    assert_eq!(
        http_client::error_code(b"<Error><Code>Denied</Code><Key>HIDDEN</Key></Error>"),
        "Denied"
    );
}
