//! Builds a replica from a line of the archive, as of one of its commits. It takes the place of the local one as a whole copy does.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{BooleanArray, RecordBatch},
    compute::{concat_batches, filter_record_batch},
};
use bytes::Bytes;
use hypertide_archive::{BundleReader, Store};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{AccessId, Boot, Csn, TxnId},
};

use super::{
    History, Inner, Start,
    build::Builder,
    incoming::Arriving,
    layer::{LayerHead, LineTip},
};
use crate::{
    ChunkSpec, ChunkStore, Error,
    segment::{EncodedSegment, Place, Reframe, Segment, SegmentKey, encode},
    store::{cold::ColdSegment, history::COMMITS_KEPT},
    tables::{CommitRow, Heritage},
    tombstone::{Blob, DeleteLog},
};

/// The transaction of a restored commit. Its real id may be in use in the new cluster.
const NO_TXN: TxnId = TxnId { access: AccessId(0), boot: Boot(0), seq: 0 };

/// The form of the new replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InstallForm {
    /// It has all rows.
    Repaired,
    /// The same, from the archive of another cluster.
    Restored,
    /// The extents of the base are verified, and stay in the archive.
    Cold,
    /// They stay there unread.
    Linked,
}

/// The replica to build.
#[derive(Clone, Debug)]
pub(crate) struct LineInstall {
    pub(crate) spec: ChunkSpec,
    pub(crate) line: LineTip,
    /// The last commit, and the catalog's chain there.
    pub(crate) to: (Csn, u128),
    pub(crate) form: InstallForm,
}

struct LineBuilder<'a> {
    inner: &'a Arc<Inner>,
    store: &'a Store,
    wanted: &'a LineInstall,
    file: Builder,
    history: History,
    heritage: Heritage,
    deletes: DeleteLog,
    /// The transactions that are pending here; those among the commits move to `arrived`.
    pending: BTreeSet<TxnId>,
    arrived: BTreeSet<TxnId>,
}

impl ChunkStore {
    /// Builds and installs a replica. Blocking.
    pub(crate) fn install_line(&self, store: &Store, wanted: &LineInstall) -> Result<(), Error> {
        let LineInstall { line, to: (csn, _), .. } = *wanted;
        let install = || {
            let layers = line.open_layers(store)?;
            let pending = self.pending(&[line.chunk]).into_iter().map(|(txn, _)| txn).collect();
            let (history, heritage, deletes, arrived) = Default::default();
            let file = Builder::new(&self.inner, line.chunk)?;
            let mut builder = LineBuilder {
                inner: &self.inner,
                store,
                wanted,
                file,
                history,
                heritage,
                deletes,
                pending,
                arrived,
            };
            for layer in layers {
                let (head, body) = layer?;
                let is_last = csn <= head.start.to.csn;
                builder.add_layer(head, body)?;
                if is_last {
                    break;
                }
            }
            builder.finish()
        };
        install().inspect_err(|error| self.inner.note_failure(error))
    }
}

impl LineBuilder<'_> {
    fn add_layer(&mut self, head: LayerHead, mut body: BundleReader<'_>) -> Result<(), Error> {
        let LineInstall { line, to: (csn, _), form, .. } = *self.wanted;
        let LayerHead { start, mut commits, segments } = head;
        self.deletes.add_run(&start.heritage.deletes)?;
        self.heritage.deleted = self.heritage.deleted.max(start.heritage.deleted);
        if start.whole {
            self.history = History::at(start.from);
            self.heritage = start.heritage;
        }
        commits.retain(|commit| commit.csn <= csn);
        if form == InstallForm::Restored {
            commits.iter_mut().for_each(|commit| *commit = CommitRow { txn: NO_TXN, ..*commit });
        }
        self.arrived.extend(commits.iter().filter_map(|commit| self.pending.take(&commit.txn)));
        self.history.extend(commits);
        self.history.keep_last(COMMITS_KEPT);
        let stays = start.whole
            && start.to.csn <= csn
            && matches!(form, InstallForm::Cold | InstallForm::Linked);
        let mut offset = 0;
        for (file, segment, Blob(header)) in segments {
            self.inner.check_open()?;
            let frames = Reframe::open(SegmentKey { file, segment }, self.file.next_key(), &header)
                .map_err(|error| line.damaged(&error))?;
            let bytes: u64 = frames.segment().extent_bytes().iter().sum();
            let cold = stays.then(|| ColdSegment {
                location: self.store.location().to_string(),
                body: body.body().clone(),
                offset,
                file,
                segment,
            });
            offset += bytes;
            // Tiering is a way out of a full disk.
            self.inner.check_free(if stays {
                0
            } else {
                self.inner.config.space_reserve_bytes.saturating_add(bytes)
            })?;
            match frames.segment().csn_range().1 <= csn {
                true => self.add_segment(&frames, &mut body, cold.as_ref())?,
                false => self.add_older_rows(frames.segment(), &mut body)?,
            }
        }
        Ok(())
    }

    fn add_segment(
        &mut self,
        frames: &Reframe,
        body: &mut BundleReader<'_>,
        cold: Option<&ColdSegment>,
    ) -> Result<(), Error> {
        let LineInstall { line, form, .. } = *self.wanted;
        let sizes = frames.segment().extent_bytes();
        for (number, bytes) in
            (0..).zip(sizes).filter(|_| cold.is_none() || form == InstallForm::Cold)
        {
            let renamed = frames
                .extent(number as usize, &body.read(*bytes as usize)?)
                .map_err(|error| line.damaged(&error))?;
            if cold.is_none() {
                self.file.extent(number, &renamed)?;
            }
        }
        let header = frames.header().map_err(|error| line.damaged(&error))?;
        match cold {
            Some(cold) => self.file.cold_segment(&header, line.line, cold, sizes.iter().sum()),
            None => self.file.segment(&header),
        }
    }

    /// Adds a segment without its rows of later commits.
    fn add_older_rows(
        &mut self,
        segment: &Segment,
        body: &mut BundleReader<'_>,
    ) -> Result<(), Error> {
        let LineInstall { line, to: (csn, _), .. } = *self.wanted;
        let extents: Vec<Bytes> = segment
            .extent_bytes()
            .iter()
            .map(|bytes| body.read(*bytes as usize))
            .collect::<Result<_, _>>()?;
        if csn < segment.csn_range().0 {
            return Ok(());
        }
        let _charge = self.inner.memory.take(2 * segment.decoded_bytes() as usize);
        let encoded = encode_up_to(segment, &extents, csn, self.file.next_key())
            .map_err(|error| line.damaged(&error))?;
        (0..)
            .zip(&encoded.extents)
            .try_for_each(|(number, bytes)| self.file.extent(number, bytes))?;
        self.file.segment(&encoded.header)
    }

    fn finish(self) -> Result<(), Error> {
        let Self { inner, wanted, file, history, mut heritage, deletes, arrived, .. } = self;
        let (to, chunk) = (history.end(), wanted.line.chunk);
        if (to.csn, to.chain) != wanted.to || to.csn < heritage.horizon {
            return Err(wanted.line.damaged(&format_args!(
                "it does not lead to commit {} of the catalog",
                wanted.to.0
            )));
        }
        heritage.deletes = deletes.to_run(..=to.csn)?;
        heritage.deleted = heritage.deleted.min(to.csn);
        if heritage.compressed.take_if(|own| own.csn > to.csn).is_some() {
            heritage.compression = None;
        }
        // Opening the file compares the number of its rows with that of the commits.
        let built = file.finish(wanted.spec.clone(), &history, heritage)?;
        let start = Start {
            whole: true,
            chunk,
            from: history.start(),
            to,
            bytes: 0,
            heritage: Heritage::default(),
        };
        match (Arriving { inner, spec: wanted.spec.clone(), start: &start, txns: arrived })
            .take_file(built)?
        {
            true => Ok(()),
            false => Err(RpcError::new(
                Code::Stale,
                format_args!("the replica of chunk {chunk} is ahead of the archive"),
            )
            .into()),
        }
    }
}

fn encode_up_to(
    segment: &Segment,
    extents: &[Bytes],
    last: Csn,
    key: SegmentKey,
) -> Result<EncodedSegment, Box<dyn std::error::Error>> {
    // A constant block has no extent. For any other, decoding refuses missing bytes.
    let extent_of = |place: Option<Place>| {
        place.and_then(|own| extents.get(own.extent)).map_or(&[][..], Bytes::as_ref)
    };
    let (mut batches, mut csns) = (Vec::new(), Vec::new());
    for block in 0..segment.block_count() {
        let columns = (0..segment.schema().fields().len())
            .map(|column| segment.decode(block, column, extent_of(segment.place(block, column))));
        let rows =
            RecordBatch::try_new(Arc::clone(segment.schema()), columns.collect::<Result<_, _>>()?)?;
        let all = segment.decode_csns(block, extent_of(segment.csn_place(block)))?;
        batches.push(filter_record_batch(
            &rows,
            &BooleanArray::from_iter(all.iter().map(|csn| Some(*csn <= last.0))),
        )?);
        csns.extend(all.into_iter().filter(|csn| *csn <= last.0));
    }
    Ok(encode(key, &concat_batches(segment.schema(), &batches)?, &csns)?)
}
