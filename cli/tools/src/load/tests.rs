//! Reads files of many spellings, and checks the rows that the server would get.

use std::{
    io::{Cursor, Read, Write},
    sync::Arc,
};

use arrow::{
    array::{
        ArrayRef, DurationMillisecondArray, Float64Array, Int64Array, ListArray, RecordBatch,
        StringArray, TimestampMillisecondArray,
    },
    datatypes::{DurationSecondType, Int32Type},
};
use clap::Parser;
use hypertide_sql::pg_types::time_zone::Zone;
use parquet::{
    data_type::{FixedLenByteArrayType, Int64Type, Int96Type},
    file::writer::SerializedFileWriter,
    schema::parser::parse_message_type,
};
use zip::CompressionMethod::{self, Bzip2, Deflated};

use super::{
    Args, Source,
    batches::RowCursor,
    input::{
        csv_records::{CsvDialect, CsvRecords},
        encoding::Utf8Reader,
        json_records::JsonRecords,
        record::{Record, RecordReader},
        source::ByteReader,
    },
    plan::LoadPlan,
    table::{LoadColumn, LoadTable},
    values::{ValueKind, time::DayOrder},
};

const TABLE: &str = "at date, site text, level real";

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    args: Args,
}

fn plan(columns: &str, options: &str, files: &[&[u8]]) -> anyhow::Result<LoadPlan> {
    let words = ["load", "--table", "t"].into_iter().chain(options.split_whitespace());
    let args = CommandLine::try_parse_from(words).unwrap().args;
    let columns = columns.split(", ").filter_map(|column| column.split_once(' '));
    let columns = columns.map(|(name, sql_type)| LoadColumn {
        name: name.to_owned(),
        kind: ValueKind::of_type(sql_type),
        sql_type: sql_type.to_owned(),
        has_default: name == "id",
    });
    let table =
        (!args.create).then(|| LoadTable { name: "t".to_owned(), columns: columns.collect() });
    let sources = files.iter().map(|bytes| Source::spool("f", *bytes).unwrap()).collect();
    let zone = args.reading.time_zone.as_deref().and_then(Zone::parse).unwrap_or(Zone::UTC);
    LoadPlan::new(sources, table, &args, DayOrder::Mdy, zone)
}

/// Returns the rows, the statements for `--create`, or the error after `!`.
fn read(columns: &str, options: &str, files: &[&[u8]]) -> String {
    let read = plan(columns, options, files).and_then(|plan| {
        let mut out = Vec::new();
        for encoder in plan.encoders.iter() {
            let mut rows = RowCursor::new(0, encoder, encoder.file.source.read_all()?)?;
            while rows.peek()?.is_some() {
                rows.take(&mut out)?;
                while rows.take_clean(&mut out).is_some() {}
            }
        }
        let creation =
            plan.creation.map(|sql| sql.split_whitespace().collect::<Vec<_>>().join(" "));
        Ok(creation.unwrap_or(String::from_utf8(out)?))
    });
    read.unwrap_or_else(|error| format!("!{error:#}"))
}

#[test]
fn spellings_are_read_or_refused() {
    let cases = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/src/load/cases.txt"))
        .unwrap();
    let mut columns = TABLE;
    let mut faults = Vec::new();
    for line in cases.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")) {
        if let Some(list) = line.strip_prefix("table ") {
            columns = list;
            continue;
        }
        let case = line.replace('¶', "\n").replace('←', "\r").replace('→', "\t");
        let (options, case) = case.split_once(" << ").unwrap_or(("", &case));
        let (input, expected) = case.split_once(" => ").unwrap();
        let found =
            read(columns, options, &input.split(" ++ ").map(str::as_bytes).collect::<Vec<_>>());
        let is_right = match expected.strip_prefix('!') {
            Some(words) => found.starts_with('!') && found.contains(words),
            None if options.contains("--create") => found.contains(expected),
            None => found.strip_suffix('\n') == Some(expected),
        };
        faults.extend((!is_right).then(|| format!("{line}\n    gives {found:?}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn clean_lines_give_the_rows_and_places_of_the_general_path() {
    let choices = [
        "|2031-05-06|\"2031-05-06 07:00\"|\u{feff}2031-05-06|2031-05-06 07:00 GMT+2|26.05.2031|NA",
        "|Mühlgraben am Wehr|\"NA\"|\"\"|\"a,b\"|\"a\"\"b\"|\"a\" |\"a\nb\"|a\\b|1\" pipe| ",
        "|-1.5|1234567.123456789|12345678.5|1e3| 1|NA|\"1,234.5\"",
        "|7|12345678|12.0|123456789.0",
        "|t|NA",
    ];
    let lines = choices.iter().fold(vec![String::new()], |lines, values| {
        let longer = |line| values.split('|').map(move |value| format!("{line},{value}"));
        lines.iter().flat_map(longer).collect()
    });
    let ends = ["\n", "\r\n", "\r", "\n\n"].into_iter().cycle();
    let rows: String = lines.iter().zip(ends).flat_map(|(line, end)| [&line[1..], end]).collect();
    let file = format!("at,site,level,n,ok\n2031-05-06,a,1.5,1,t\n{rows}");
    let plan = plan(&format!("{TABLE}, n integer, ok boolean"), "", &[file.as_bytes()]).unwrap();
    let encoder = &plan.encoders[0];
    let [mut general, mut quick] = [0, 0]
        .map(|at| RowCursor::new(at, encoder, encoder.file.source.read_all().unwrap()).unwrap());
    let mut clean_lines = 0;
    while let Some(place) = general.peek().unwrap() {
        let (mut expected, mut found) = (Vec::new(), Vec::new());
        general.take(&mut expected).unwrap();
        if let Some(clean) = (place.1 > 2).then(|| quick.take_clean(&mut found)).flatten() {
            assert_eq!(clean, place);
            clean_lines += 1;
        } else {
            assert_eq!(quick.peek().unwrap(), Some(place));
            quick.take(&mut found).unwrap();
        }
        assert_eq!(str::from_utf8(&found), str::from_utf8(&expected));
    }
    assert!(clean_lines > 250, "{clean_lines}");
}

fn zip_of(name: &str, bytes: &[u8], method: CompressionMethod) -> Vec<u8> {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    archive
        .start_file(name, zip::write::SimpleFileOptions::default().compression_method(method))
        .unwrap();
    archive.write_all(bytes).unwrap();
    archive.finish().unwrap().into_inner()
}

#[test]
fn compressed_files_must_be_whole() {
    let text = "2031-05-06,weir,1.5\n";
    let bytes = text.as_bytes();
    let encoders: [(&str, ByteReader); 5] = [
        ("gzip", Box::new(flate2::read::GzEncoder::new(bytes, flate2::Compression::fast()))),
        ("bzip2", Box::new(bzip2::read::BzEncoder::new(bytes, bzip2::Compression::fast()))),
        ("xz", Box::new(liblzma::read::XzEncoder::new(bytes, 0))),
        ("zstd", Box::new(Cursor::new(zstd::encode_all(bytes, 1).unwrap()))),
        ("zip", Box::new(Cursor::new(zip_of("rows.csv", bytes, Deflated)))),
    ];
    for (name, mut encoder) in encoders {
        let mut file = Vec::new();
        encoder.read_to_end(&mut file).unwrap();
        assert_eq!(read(TABLE, "", &[&file]), text);
        assert!(name == "zip" || read(TABLE, "", &[&file.repeat(2)]) == text.repeat(2));
        let error = read(TABLE, "", &[&file[..file.len() - 3]]);
        assert!(error.contains(&format!("the {name} data is cut off")), "{error}");
    }
    assert!(
        read(TABLE, "", &[&zip_of("xl/workbook.xml", b"", Deflated)]).contains("Excel workbook")
    );
}

#[test]
fn encodings_are_detected() {
    let text = "2031-05-06,Mühlgraben,1.5\n";
    for marked in [text.to_owned(), format!("\u{feff}{text}")] {
        assert_eq!(read(TABLE, "", &[marked.as_bytes()]), text);
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(
                read(TABLE, "", &[&marked.encode_utf16().flat_map(order).collect::<Vec<_>>()]),
                text
            );
        }
    }
    let latin = encoding_rs::WINDOWS_1252.encode(text).0;
    assert_eq!(read(TABLE, "", &[&latin]), text);
    assert!(
        read(TABLE, "", &[&[text.as_bytes(), &latin].concat()])
            .contains("line 2 is not valid UTF-8")
    );
    let russian = "2031-05-06,плотина,1.5\n";
    let bytes = encoding_rs::WINDOWS_1251.encode(russian).0;
    assert!(read(TABLE, "", &[&bytes]).contains("--encoding"));
    assert_eq!(read(TABLE, "--encoding WIN1251", &[&bytes]), russian);
}

#[test]
fn code_pages_are_named_or_refused() {
    for site in ["Köln", "München", "Orléans", "20 °C"] {
        let text = format!("2031-05-06,{site},1.5\n");
        let bytes = yore::code_pages::CP850.encode(&text).unwrap();
        assert!(read(TABLE, "", &[&bytes]).contains("--encoding"), "{site}");
        assert_eq!(read(TABLE, "--encoding cp850", &[&bytes]), text);
    }
    assert!(read(TABLE, "--encoding win1252", &[b",M\x81nchen,1"]).contains("line 1 is not valid"));
    let text = "2031-05-06,плотина,1.5\n";
    for (name, encoding) in [
        ("WIN866", encoding_rs::IBM866),
        ("KOI8R", encoding_rs::KOI8_R),
        ("EUC_JP", encoding_rs::EUC_JP),
        ("ISO_8859_5", encoding_rs::ISO_8859_5),
    ] {
        assert_eq!(read(TABLE, &format!("--encoding {name}"), &[&encoding.encode(text).0]), text);
    }
}

#[test]
fn rare_methods_of_compression_are_read() {
    let text = "2031-05-06,weir,1.5\n";
    let mut long = zstd::Encoder::new(Vec::new(), 1).unwrap();
    long.write_all(text.as_bytes()).and_then(|()| long.flush()).unwrap();
    let mut long = long.finish().unwrap();
    // The exponent of the window.
    long[5] = (31 - 10) << 3;
    // Without long matches, Deflate64 differs from Deflate only in its number.
    let mut deflate64 = zip_of("f", text.as_bytes(), Deflated);
    let directory = memchr::memmem::find(&deflate64, b"PK\x01\x02").unwrap();
    deflate64[8] = 9;
    deflate64[directory + 10] = 9;
    for file in [long, deflate64, zip_of("f", text.as_bytes(), Bzip2)] {
        assert_eq!(read(TABLE, "", &[&file]), text);
    }
}

#[test]
fn the_end_of_a_file_decides_for_its_start() {
    let filler = format!("03/04/2031;{};1\n", "x".repeat(1000)).repeat(600);
    let file =
        [filler.as_bytes(), b";;1.250\n", filler.as_bytes(), b"23/04/2031;M\xfchlgraben;0,5\n"]
            .concat();
    let rows = read(TABLE, "", &[&file]);
    assert!(
        rows.starts_with("2031-04-03,x")
            && rows.contains("\n,,1250\n")
            && rows.ends_with("Mühlgraben,0.5\n")
    );
    let file = format!("{};;1.250\n", filler.replace("03/", "13/"));
    assert!(
        read(TABLE, "", &[file.as_bytes()])
            .contains("line 601, column level: \"1.250\" is ambiguous")
    );
}

#[test]
fn parquet_columns_are_matched_by_name() {
    let columns: [(&str, ArrayRef); 5] = [
        ("lag", Arc::new(DurationMillisecondArray::from(vec![Some(-1500), None]))),
        ("Level", Arc::new(Float64Array::from(vec![Some(12.0), None]))),
        ("at", Arc::new(TimestampMillisecondArray::from(vec![0, 1500]).with_timezone("UTC"))),
        ("site", Arc::new(StringArray::from(vec!["", "NA"]))),
        (
            "list",
            Arc::new(ListArray::from_iter_primitive::<Int32Type, _, _>([
                Some([Some(1), None]),
                None,
            ])),
        ),
    ];
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let mut writer =
        parquet::arrow::ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    let file = writer.into_inner().unwrap();
    assert_eq!(
        read(
            "at timestamptz, site text, level integer, list integer[], lag interval",
            "",
            &[&file]
        ),
        "PT-1.5S,12,1970-01-01T00:00:00Z,\"\",\"{\"\"1\"\",NULL}\"\n,,1970-01-01T00:00:01.500Z,NA,\n"
    );
    assert!(
        read("", "--create", &[&file])
            .contains("level double precision, at timestamptz, site text, list integer[]")
    );
    assert!(read(TABLE, "", &[&file[..file.len() - 9]]).contains("Parquet data is cut off"));
}

/// Writes a file of one column, as other programs than Arrow do.
fn parquet_of<T: parquet::data_type::DataType>(column: &str, values: &[T::T]) -> Vec<u8> {
    let schema = parse_message_type(&format!("message m {{ required {column}; }}")).unwrap();
    let mut writer = SerializedFileWriter::new(Vec::new(), schema.into(), Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<T>().write_batch(values, None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.into_inner().unwrap()
}

#[test]
fn parquet_values_are_exact_at_their_extremes() {
    let no_end = parquet_of::<Int96Type>("int96 at", &[vec![0, 0, 5_373_484].into()]);
    assert_eq!(read(TABLE, "", &[&no_end]), "9999-12-31 00:00:00\n");
    let parts = [14_u32, 3, 3_000_000_000].map(u32::to_le_bytes).concat();
    let lag = parquet_of::<FixedLenByteArrayType>(
        "fixed_len_byte_array(12) lag (INTERVAL)",
        &[parts.into()],
    );
    assert_eq!(read("lag interval", "", &[&lag]), "14 mons +3 days +3000000000 milliseconds\n");
    let ends =
        parquet_of::<Int64Type>("int64 at (TIMESTAMP(NANOS, false))", &[i64::MAX, -i64::MAX]);
    assert_eq!(read(TABLE, "", &[&ends]), "infinity\n-infinity\n");
    let times = [i64::MAX, -i64::MAX, -62_167_219_200_000];
    let mut file = parquet_of::<Int64Type>("int64 at (TIMESTAMP_MILLIS)", &times);
    let rows = "infinity\n-infinity\n0001-01-01 00:00:00+00 BC\n";
    assert_eq!(read(TABLE, "", &[&file]), rows);
    // The footer's count of rows precedes the list of row groups.
    let count = memchr::memmem::find(&file, b"\x16\x06\x19\x1c").unwrap();
    file[count + 1] = 0;
    assert_eq!(read(TABLE, "", &[&file]), rows);
}

#[test]
fn parquet_keeps_its_types_but_for_the_time_column() {
    let numbers = || Arc::new(Int64Array::from(vec![1_250_000_000])) as ArrayRef;
    let lags = ListArray::from_iter_primitive::<DurationSecondType, _, _>([Some([Some(-2)])]);
    let columns: [(&str, ArrayRef); 4] = [
        ("render_time", numbers()),
        ("label", Arc::new(StringArray::from(vec!["2024-10-02"]))),
        ("ts", numbers()),
        ("lags", Arc::new(lags)),
    ];
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let mut writer =
        parquet::arrow::ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    let file = writer.into_inner().unwrap();
    let created = read("", "--create", &[&file]);
    assert!(created.contains("render_time bigint, label text, ts timestamptz"), "{created}");
    assert!(read("lags interval[]", "--ignore-columns 1,2,3", &[&file]).contains("PT-2S"));
}

const COMMAS: CsvDialect = CsvDialect { delimiter: b',', is_padded: false, has_quotes: true };

#[test]
fn a_read_may_end_anywhere() {
    let csv = "\u{feff}a,\"ü\"\"\r\n\"\r\n\r\n-1.5e3,\r";
    let json = "[{\"k\":\"a\",\"v\":\"ü\\\"\\r\\n\"},\r\n\n\n{\"k\":-1.5e3,\"v\":null}]";
    for text in [csv, json] {
        for cut in 0..text.len() {
            let (start, rest) = text.as_bytes().split_at(cut);
            let bytes = Box::new(Utf8Reader::new(Box::new(start.chain(rest)), Arc::default()));
            let mut reader: Box<dyn RecordReader> = match text == csv {
                true => Box::new(CsvRecords::new(bytes, COMMAS, 1)),
                false => Box::new(JsonRecords::new(bytes)),
            };
            let mut record = Record::default();
            for expected in [(1, "a", "ü\"\r\n"), (4, "-1.5e3", "")] {
                assert!(reader.read(&mut record).unwrap());
                assert_eq!((record.line, record.field(0).text, record.field(1).text), expected);
            }
            assert!(!reader.read(&mut record).unwrap());
        }
    }
}

#[test]
fn a_stray_quote_does_not_hold_an_endless_input() {
    let mut reader = CsvRecords::new(Box::new(b"\n\"".chain(std::io::repeat(b'x'))), COMMAS, 1);
    let error = reader.read(&mut Record::default()).unwrap_err();
    assert!(error.to_string().starts_with("line 2: the record is longer than 64 MiB"));
}
